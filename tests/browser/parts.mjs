// A desktop and a phone keep the page open while the test breaks and repairs the part that `part`
// names. The test creates a file in `signals` after each step, and waits for the line `seen`.
//
// url= part= signals= topic= name=

import { existsSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";

import { OPTIONS, assert, assertAccessible, assertNoSidewaysScroll, go, run } from "./driver.mjs";
import { answer } from "./form.mjs";
import { refresh, text } from "./traffic.mjs";

const { part, topic, name } = OPTIONS;

/** The alert's first words while the part is broken and afterwards, and its next step. */
const { broken, repaired, advice } = {
  settings: { broken: `The settings of ${name} cannot be read`, repaired: "could not be read, but that has ended", advice: /the login in cluster\.admin/ },
  reference: { broken: `The reference store ${name} is failing`, repaired: "a later write succeeded", advice: /claim doctor/ },
  side: { broken: `The side topic ${name} is failing`, repaired: "was missing, but now exists", advice: /Create the side topic/ },
  reload: { broken: "The configuration reload failed", advice: /Correct the file/ },
}[part];

const alerts = (page) => page.getByRole("region", { name: "Needs attention" }).locator("> ul > li");
const status = (page, word) => page.locator("#summary strong").getByText(word, { exact: true }).waitFor();

async function picture(page, step) {
  if (OPTIONS.folder) await page.screenshot({ path: `${OPTIONS.folder}/${part}-${step}-${page.viewportSize().width}.png` });
}

/** Returns the verdict on a value that needs the part, and goes back to the alerts. */
async function verdict(page, step) {
  await go(page, `#/explain?topic=${topic}&value_bytes=200000&client=librdkafka`);
  const words = await text(answer(page).locator(".outcome"));
  await picture(page, `${step}-explain`);
  await go(page, "#/topics");
  return words;
}

const steps = {
  async opened(page) {
    // A stale password fails from the start, and is the only trouble until a client sends a value.
    await status(page, part === "settings" ? "Degraded" : "Ready");
    if (part === "settings") assert.match(await text(alerts(page).first()), /^The control plane cannot read topics/);
  },

  async broken(page) {
    const alert = await text(alerts(page).filter({ hasText: broken }));
    await status(page, "Degraded");
    await picture(page, "broken");
    assert.match(alert, advice);
    assert.doesNotMatch(await text(page.locator("#attention")), /The object store/);
    await assertNoSidewaysScroll(page, "the alert");
    await assertAccessible(page, "the alert");
    if (!topic) return;
    assert.match(alert, new RegExp(`Last failure: .*${topic}: 1 batch failed, client scanner`));
    const words = await verdict(page, "broken");
    assert.ok(words.includes(broken), words);
    assert.match(words, advice);
  },

  async repaired(page) {
    await status(page, "Ready");
    await picture(page, "repaired");
    assert.equal(await alerts(page).filter({ hasText: broken }).count(), 0);
    if (!topic) return;
    assert.doesNotMatch(await text(alerts(page).filter({ hasText: repaired })), advice);
    assert.doesNotMatch(await verdict(page, "repaired"), /may be refused|failure|does not exist/);
  },
};

await run({
  "the page blames the broken part, and only while it is broken": async (open) => {
    const pages = [await open(), await open({ width: 375, height: 740 })];
    for (const [step, check] of Object.entries(steps)) {
      while (step !== "opened" && !existsSync(`${OPTIONS.signals}/${step}`)) await pause(50);
      for (const page of pages) {
        await refresh(page);
        await check(page);
      }
      console.log(JSON.stringify({ seen: step }));
    }
  },
});
