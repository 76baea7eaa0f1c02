// The page during an incident: its own requests fail, the store fails, or a reload does.
//
// url= kcat= bootstrap= strict= scans= store= config=

import { readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";

import { OPTIONS, assert, assertAccessible, assertNoSidewaysScroll, go, run } from "./driver.mjs";
import { produce, refresh, text } from "./traffic.mjs";

const { strict, scans, store, config } = OPTIONS;
const attention = (page) => page.getByRole("region", { name: "Needs attention" });
const alert = (page) => attention(page).getByRole("listitem").filter({ hasText: `${strict}: 1 batch refused` });
const stale = (page) => page.locator("#stale p");

await run({
  "the alerts stay if only their request fails, and the page says that they are old": async (open) => {
    assert.ok(!await produce(strict, [70_000]));
    const page = await open({ mayFail: true });
    await page.route("**/api/v1/refusals/recent*", (route) => route.fulfill({ status: 502, contentType: "text/html", body: "<h1>Bad Gateway</h1>" }));
    await refresh(page);
    assert.match(await text(stale(page)), /^Out of date: refusal counts and alerts\. The page shows the state at \d\d:.* \(HTTP 502\)\.$/);
    assert.equal(await text(page.locator("#updated")), "Out of date");
    assert.ok(await alert(page).isVisible());
    await go(page, "#/clients");
    assert.ok(await stale(page).isVisible() && await page.getByRole("link", { name: "View 1 alert" }).isVisible());
    await page.reload();
    assert.match(await text(stale(page)), /^Not loaded: refusal counts and alerts\./);
    await page.unrouteAll();
    await refresh(page);
    await stale(page).waitFor({ state: "detached" });
    assert.match(await text(page.locator("#updated")), /^Updated /);
  },

  "without a network, the data stays and the proxy is not called ready, on a phone too": async (open) => {
    const page = await open({ hash: `#/topics?q=${strict}`, width: 375, mayFail: true });
    await page.context().setOffline(true);
    await refresh(page);
    assert.match(await text(stale(page)), /^Out of date: all data\. .* sizegate cannot be reached; check your network connection\.$/);
    assert.equal(await text(page.locator("#summary")), "Status unknown");
    assert.ok(await alert(page).isVisible() && await page.getByRole("main").getByRole("link", { name: strict }).isVisible());
    await assertNoSidewaysScroll(page, "offline");
    await assertAccessible(page, "offline");
    await go(page, "#/refusals");
    assert.match(await text(page.locator(".region")), /^The data could not be loaded\.$/, "an unanswered request is not an empty list");
    await page.context().setOffline(false);
    await refresh(page);
    await page.getByRole("article").waitFor();
    assert.match(await text(page.locator("#summary")), /^Ready/);
  },

  "a response that lacks a replica is marked, even if that replica gave its status": async (open) => {
    const page = await open();
    await page.route("**/api/v1/refusals/recent*", async (route) => {
      const json = await (await route.fetch()).json();
      json.replicas.push({ instance: "pod-2:9644", error: "timed out" });
      await route.fulfill({ json });
    });
    await refresh(page);
    assert.equal(await text(stale(page)), "Incomplete: refusal counts and alerts. Replica pod-2:9644 failed: timed out.");
  },

  "a failing store raises an alert, which leads to its operation and ends with the failure": async (open) => {
    assert.ok(await produce(scans, [100_000]));
    const page = await open();
    renameSync(store, `${store}.away`);
    writeFileSync(store, "");
    assert.ok(!await produce(scans, [100_000], "rdkafka", "retries=0"));
    await refresh(page);
    const failing = attention(page).getByRole("listitem").filter({ hasText: `The object store file://${store} is failing` });
    await failing.getByRole("link", { name: "Claim check" }).click();
    const put = page.getByRole("table", { name: "Object store operations" }).getByRole("row", { name: /^put/ });
    await put.getByText(/^failing/).waitFor();
    rmSync(store);
    renameSync(`${store}.away`, store);
    assert.ok(await produce(scans, [100_000]));
    await put.getByText("healthy").waitFor();
  },

  "a failed reload is shown with its mistake until the file is fixed": async (open) => {
    const page = await open();
    const good = readFileSync(config, "utf8");
    writeFileSync(config, good.replace("record_bytes", "record_byte"));
    const failed = attention(page).getByRole("listitem").filter({ hasText: "The configuration reload failed" });
    assert.match(await text(failed), /remains in effect\..*record_byte/);
    writeFileSync(config, good);
    await failed.waitFor({ state: "detached" });
  },
});
