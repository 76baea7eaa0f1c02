// The page of a healthy system with a few refusals. If `folder` is set, the manual's screenshots are saved there.
//
// url= topic= [folder=]

import { OPTIONS, assert, assertNoSidewaysScroll, run } from "./driver.mjs";

const { topic, folder } = OPTIONS;
const shot = (page, name, options = {}) => folder && page.screenshot({ path: `${folder}/${name}.png`, ...options });

await run({
  "topics": async (open) => {
    const page = await open({ width: 1366, height: 840 });
    assert.match(await page.locator("#summary").innerText(), /^Ready/);
    const alerts = await page.getByRole("region", { name: "Needs attention" }).getByRole("listitem").allInnerTexts();
    assert.equal(alerts.length, 1, alerts.join("\n"));
    assert.ok(alerts[0].startsWith(`${topic}: 3 batches refused`), alerts[0]);
    await shot(page, "page-topics");
  },
  "one topic, dark": async (open) => shot(await open({ hash: `#/topics/${topic}`, width: 1366, height: 1240, scheme: "dark" }), "page-topic-dark"),
  "explain": async (open) => {
    const page = await open({ hash: `#/explain?topic=${topic}`, width: 1366, height: 1240 });
    await page.getByLabel("Value size", { exact: true }).fill("70000");
    await page.getByRole("button", { name: "Explain" }).click();
    await page.locator(".result:focus").waitFor();
    await page.evaluate(() => scrollTo(0, 0));
    await shot(page, "page-explain");
  },
  "a phone, dark": async (open) => {
    const page = await open({ width: 375, height: 900, scheme: "dark" });
    await assertNoSidewaysScroll(page, "375");
    await shot(page, "page-phone-dark");
  },
});
