// The page asks for attention only where it is needed, and leads from an ambiguous error to the refusal.
//
// url= main= member= refusing=

import { OPTIONS, assert, go, run } from "./driver.mjs";

const { main, member, refusing } = OPTIONS;

await run({
  "a probe and an accepted dead letter need no attention": async (open) => {
    const page = await open();
    const alerts = await page.locator(".groups > li").allInnerTexts();
    assert.deepEqual(alerts.map((alert) => alert.split(":")[0]), [refusing]);
    await go(page, "#/refusals");
    const history = await page.getByRole("table", { name: "Refusals in the last hour" }).innerText();
    assert.ok(history.includes("sizegate-probe-") && history.includes(member), history);
  },

  "neither is more urgent than a topic that is near its limit": async (open) => {
    const page = await open({ hash: "#/topics?show=used" });
    const names = await page.locator("tbody .name").allInnerTexts();
    assert.deepEqual(names.slice(0, 3), [refusing, main, member]);
    assert.match(names[3], /^sizegate-probe-/);
  },

  "an ambiguous error has possible causes, no flag, and a link to the topic's refusals": async (open) => {
    const page = await open({ hash: `#/explain?topic=${refusing}` });
    await page.getByLabel("Error message").fill("Broker: Message size too large");
    await page.getByRole("button", { name: "Explain" }).click();
    const link = page.getByRole("link", { name: `View the recent refusals of ${refusing}` });
    await link.waitFor();
    const text = await page.locator(".result").innerText();
    assert.match(text, /Possible causes:/);
    assert.doesNotMatch(text, /--\w/);
    await link.click();
    const refusals = page.locator("article .head");
    await refusals.first().waitFor();
    assert.deepEqual((await refusals.allInnerTexts()).map((head) => head.includes(refusing)), [true]);
  },

  "the form takes a comma only as a thousands separator": async (open) => {
    const page = await open({ hash: `#/explain?topic=${main}`, mayFail: true });
    const value = page.getByLabel("Value size", { exact: true });
    for (const text of ["1,5 MiB", "0,125 MiB", "0,125", "1,5", "70,00", "7000,000", "1,000.5", ",", "_"]) {
      await value.fill(text);
      await value.press("Enter");
      await page.getByRole("alert").waitFor();
      assert.equal(await value.getAttribute("aria-invalid"), "true", text);
    }
    for (const [text, bytes] of [["70,000", 70_000], ["1,048,576", 1_048_576], ["1,500 KiB", 1_536_000], ["1.5 MiB", 1_572_864], ["70_000", 70_000]]) {
      await value.fill(text);
      const isOwn = (response) => response.request().postData()?.includes(text);
      const [response] = await Promise.all([page.waitForResponse(isOwn), value.press("Enter")]);
      assert.equal((await response.json()).record.value_bytes, bytes);
    }
  },

  "a refusal whose lower bound is within every limit is not called accepted": async (open) => {
    const page = await open({ hash: "#/explain" });
    await page.getByLabel("Error message").fill(`sizegate forwarded a batch for ${main}-0, but the broker refused it: `
      + `[refused_by=broker code=10 topic=${main} partition=0 batch_bytes=900 uncompressed_at_least_bytes=524350 codec=zstd records=900]`);
    await page.getByRole("button", { name: "Explain" }).click();
    await page.getByRole("heading", { name: "Size checks" }).waitFor();
    const text = await page.locator(".result").innerText();
    assert.match(text, /cannot tell without the exact size whether the record fits/);
    assert.doesNotMatch(text, /accepts the/);
  },
});
