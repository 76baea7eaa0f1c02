// Every view tells the truth while a part is really failing. The test has broken the part that `phase` names.
//
// url= kcat= bootstrap= phase= topic= place= peer= peerPid= config=

import { readFileSync, writeFileSync } from "node:fs";

import { OPTIONS, assert, assertAccessible, assertNoBrokenWords, assertNoSidewaysScroll, go, run, view } from "./driver.mjs";
import { answer, submit } from "./form.mjs";
import { api, refresh, text, untilFocusedOnScreen } from "./traffic.mjs";

const { phase, topic, place, peer, config } = OPTIONS;
const alerts = (page) => page.getByRole("region", { name: "Needs attention" }).locator("> ul > li");
const cure = phase === "store" ? /sizegate claim doctor/ : /have a leader.*sizegate check --cluster/;

async function picture(page, name) {
  if (OPTIONS.folder) await page.screenshot({ path: `${OPTIONS.folder}/${phase}-${name}-${page.viewportSize().width}.png` });
}

const failingPlace = {
  "the first alert names the place, the cause, the topic, the client and the next step": async (open) => {
    for (const width of [1200, 375]) {
      const page = await open({ width, height: 740 });
      const alert = await text(alerts(page).first());
      assert.ok(alert.includes(`${place} is failing. Cause: `), alert);
      assert.match(alert, phase === "store" ? /Not a directory/ : /could not be written in time/);
      assert.match(alert, cure);
      assert.match(alert, new RegExp(`${topic}: \\d+ batch(es)? failed, client scanner`));
      assert.match(await text(page.locator("#summary")), /^Degraded/);
      assert.equal(await page.locator("tbody .name").first().innerText(), topic);
      await assertNoSidewaysScroll(page, `the alert at ${width}`);
      await assertAccessible(page, `the alert at ${width}`);
      await picture(page, "alert");
    }
  },

  "the client's list and the topic show the failure, and neither says that there is none": async (open) => {
    const page = await open({ width: 375, height: 740 });
    await alerts(page).first().getByRole("link", { name: "scanner" }).click();
    await page.getByRole("heading", { level: 1, name: "Refusals" }).waitFor();
    for (const hash of ["#/refusals?client=scanner", `#/topics/${topic}`]) {
      const shown = await view(page, hash);
      assert.ok(shown.includes(`${place} is failing`), shown);
      assert.match(shown, cure);
      assert.doesNotMatch(shown, /No refusals|No recent refusal|None of the|\b0 refusals/);
      await assertNoSidewaysScroll(page, hash);
      await assertAccessible(page, hash);
    }
    await picture(page, "topic");
  },

  "Explain does not accept a record that needs the place, and accepts one that does not": async (open) => {
    const page = await open({ hash: `#/explain?topic=${topic}&value_bytes=2MB&max_request_size=3MB&client=librdkafka` });
    const verdict = page.getByRole("region", { name: "Answer" }).locator(".outcome");
    assert.match(await text(verdict), /^The record may be refused now/);
    assert.ok((await text(verdict)).includes(place));
    assert.equal(await verdict.getAttribute("class"), "outcome near");
    await picture(page, "explain");
    await go(page, `#/explain?topic=${topic}&value_bytes=200`);
    await verdict.getByText("accepts the record").waitFor();
  },

  "every answer about the topic names the failure": async (open) => {
    const page = await open();
    for (const [sizes, start] of [["&value_bytes=2MB", "The client refuses it first"], ["&value_bytes=200", "accepts the record"], ["", "No sizes"]]) {
      await go(page, `#/explain?topic=${topic}&client=librdkafka${sizes}`);
      const verdict = await text(page.getByRole("region", { name: "Answer" }).locator(".outcome").filter({ hasText: start }));
      assert.ok(verdict.includes(`${place} is failing`), verdict);
      assert.doesNotMatch(verdict, /No later check/);
    }
  },

  "a partition and a library find the failed writes, and a filter that hides them says so": async (open) => {
    const page = await open();
    for (const words of [`${topic}-0`, "librdkafka"]) {
      assert.match(await view(page, `#/refusals?topic=${words}`), /Failed writes .* scanner/);
    }
    assert.match(await view(page, "#/refusals?client=scanner&gate=key"), /Nothing matches the filter\. It hides \d+ batch(es)? that could not be written/);
    await page.getByRole("link", { name: "View the failed writes" }).click();
    await page.getByRole("table", { name: "Failed writes" }).waitFor();
  },

  "a timeout and a lack of replicas are traced to the failure, and the list names the clients' error": async (open) => {
    const page = await open({ hash: "#/explain" });
    for (const fields of [{ "Error message": `Expiring 1 record(s) for ${topic}-0:120001 ms has passed since batch creation` },
      { "Error message": "Broker: Not enough in-sync replicas", "Client ID": "scanner" }]) {
      await submit(page, fields);
      const verdict = answer(page).locator(".outcome").filter({ hasText: "Client ID" in fields ? "min.insync.replicas" : "unreachable" });
      assert.ok((await text(verdict.getByRole("listitem").first())).includes(`${place} is failing. Cause: `));
      assert.match(await text(page.getByRole("table", { name: "Failed writes" })), /scanner .* answered with NOT_ENOUGH_REPLICAS \(19\)/);
    }
  },

  "a failure that is not tried again is amber, and no answer about its topic is green": async (open) => {
    const page = await open({ hash: `#/explain?topic=${topic}&value_bytes=200` });
    await page.route("**/api/v1/status?peers=1", async (route) => {
      const json = await (await route.fetch()).json();
      for (const failure of json.replicas[0].failures) Object.assign(failure, { is_failing: false, is_untried: true });
      await route.fulfill({ json });
    });
    await refresh(page);
    assert.match(await text(page.getByRole("region", { name: "Failed writes" }).locator(".outcome.near")), cure);
    const colours = await page.locator(".outcome").evaluateAll((all) => all.map((node) => getComputedStyle(node).borderLeftColor));
    assert.deepEqual(colours, [colours[1], colours[1]]);
    if (phase === "store") assert.match(await view(page, "#/claims"), /put failed, and not tried since/);
  },

  "failed writes are unknown without the status, and the server says Degraded without JavaScript": async (open) => {
    const page = await open({ hash: "#/refusals?client=scanner&gate=key", mayFail: true });
    await page.route("**/api/v1/status?peers=1", (route) => route.abort());
    await page.reload();
    for (const hash of ["#/refusals?client=nobody", "#/refusals", `#/topics/${topic}`]) {
      const shown = await view(page, hash);
      assert.match(shown, /failed writes are unknown/);
      assert.doesNotMatch(shown, /No refusals|No recent refusal|Only failed writes/);
    }
    const plain = await (await open({ script: false })).content();
    assert.ok(plain.includes("<p>Degraded:</p>") && plain.includes(`${place} is failing`), plain);
  },

  "a selected cause outlasts the change of its age": async (open) => {
    const page = await open();
    const selected = await alerts(page).first().evaluate((alert) => {
      const cause = [...alert.childNodes].find((node) => node.textContent.includes("Last failure"));
      getSelection().setBaseAndExtent(cause, 0, cause, 20);
      return getSelection().toString();
    });
    await page.clock.setFixedTime(Date.now() + 180_000);
    await refresh(page);
    await alerts(page).first().getByText(/Last failure: 3 min/).waitFor();
    assert.equal(await page.evaluate(() => getSelection().toString()), selected);
  },

  "the API has the same facts, and no credential": async () => {
    const status = await api("status");
    const [failure] = status.failures;
    assert.deepEqual([failure.name, failure.topic, failure.client_id, failure.is_failing], [place, topic, "scanner", true]);
    assert.match(failure.advice, cure);
    assert.doesNotMatch(JSON.stringify(status), /ssss|Signature|http:/);
  },
};

const recovered = {
  "the cure ends the alarm, and the failed batches stay listed": async (open) => {
    const page = await open();
    assert.match(await text(page.locator("#summary")), /^Ready/);
    assert.match(await view(page, `#/topics/${topic}`), /has failed, but a later write succeeded/);
    await go(page, `#/explain?topic=${topic}&value_bytes=200kB&client=librdkafka`);
    assert.doesNotMatch(await text(page.getByRole("region", { name: "Answer" }).locator(".outcome")), /may be refused/);
  },
};

async function assertIncomplete(page) {
  for (const section of ["topics", "refusals", "clients", "consumers", "lingering", `topics/${topic}`]) {
    await go(page, `#/${section}`);
    assert.ok((await text(page.locator("#stale"))).startsWith(`Incomplete: all data. Every count and list lacks the traffic of ${peer}.`), section);
    assert.match(await text(page.locator("#summary")), /^Degraded.* 1 of 2 replicas/);
  }
  assert.match(await view(page, "#/refusals"), /No refusals since startup\. That is unknown for the replicas that are not responding\./);
  await go(page, "#/topics");
  assert.match(await text(alerts(page).filter({ hasText: `Replica ${peer} is not responding` })), /Check that the replica is running/);
}

const replicas = {
  "a slow replica makes every view incomplete": async (open) => {
    process.kill(Number(OPTIONS.peerPid), "SIGSTOP");
    await assertIncomplete(await open());
  },

  "a killed replica does too, and a rejected reload on the other is not called ready": async (open) => {
    process.kill(Number(OPTIONS.peerPid), "SIGKILL");
    writeFileSync(config, `${readFileSync(config, "utf8")}\nrule: []\n`);
    const { instance } = await api("status");
    for (const width of [1200, 375]) {
      const page = await open({ width, height: 740 });
      const reload = await text(alerts(page).filter({ hasText: "The configuration reload failed" }));
      assert.ok(reload.includes("Correct the file") && reload.endsWith(`replica ${instance}`), reload);
      await picture(page, "alerts");
      await assertIncomplete(page);
      const shown = await view(page, "#/replicas");
      assert.match(shown, /The configuration reload failed.*not responding/);
      assert.doesNotMatch(shown, /\bready\b/);
      const dead = page.getByRole("row").filter({ hasText: "not responding" });
      assert.match(await text(dead), /Check that the replica is running/);
      if (width < 800) assert.equal(await dead.locator("td:visible").count(), 1, "no label lacks a value");
      await assertNoSidewaysScroll(page, `replicas at ${width}`);
      await picture(page, "replicas");
      await dead.getByRole("link", { name: "View the alerts" }).click();
      await untilFocusedOnScreen(page.getByRole("region", { name: "Needs attention" }));
    }
  },
};

const ownAddress = {
  "a replica whose own address is slow is not its own dead peer": async (open) => {
    const page = await open();
    await refresh(page);
    assert.match(await text(page.locator("#summary")), /^Ready.* 2 of 2 replicas/);
    assert.equal(await page.locator("#stale p").count(), 0);
  },

  "Explain uses the library that the page shows for a client of the other replica, and says what it assumes for another": async (open) => {
    const page = await open({ hash: `#/explain?topic=${topic}&value_bytes=1020000&client_id=elsewhere` });
    assert.match(await text(answer(page).locator(".outcome.over")), /^The client refuses it first.* This answer is for librdkafka\/2\.16,/);
    await submit(page, { "Client ID": "nowhere" });
    await answer(page).getByText("the answer assumes Java").waitFor();
  },

  "no column of the replicas is clipped on a tablet": async (open) => {
    for (const width of [740, 800, 1024]) {
      const page = await open({ hash: "#/replicas", width });
      assert.equal(await page.locator(".table").evaluate((table) => table.scrollWidth - table.clientWidth), 0, `at ${width}`);
      await assertNoBrokenWords(page, `at ${width}`);
    }
  },
};

await run({ store: failingPlace, side: failingPlace, recovered, replicas, ownAddress }[phase]);
