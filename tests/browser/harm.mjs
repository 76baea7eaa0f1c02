// The page ranks eight refusal groups by harm, and shows diverted records in words and numbers.
//
// url= noisy= lossy= diverting=

import { OPTIONS, assert, assertNoBrokenWords, assertNoSidewaysScroll, go, run } from "./driver.mjs";

const { noisy, lossy, diverting } = OPTIONS;

/**
 * @param {{ allInnerTexts: () => Promise<string[]> }} locator
 * @returns {Promise<string[]>}
 */
const texts = async (locator) => (await locator.allInnerTexts()).map((text) => text.replace(/\s+/g, " ").trim());

await run({
  "one refusal that lost ten good records outranks many that lost none": async (open) => {
    const page = await open();
    const alerts = await texts(page.locator(".groups > li"));
    assert.match(alerts[0], new RegExp(`^${lossy}: 1 batch refused.*; 10 other records failed too since \\d+:\\d+`));
    assert.equal(alerts.at(-1), "View all 8 refusal groups. The others include 3 diverted records since each began.");
    assert.deepEqual((await texts(page.locator("tbody .name"))).slice(0, 3), [lossy, noisy, diverting]);
  },

  "a producer that stops comes first, and its counts are a lower bound": async (open) => {
    const page = await open();
    await page.route("**/api/v1/refusals/recent*", async (route) => {
      const json = await (await route.fetch()).json();
      for (const group of json.groups) group.producer_stops = group.client_id === "noisy-5";
      await route.fulfill({ json });
    });
    await page.reload();
    const first = await page.locator(".groups > li").first().innerText();
    assert.match(first, /noisy-5; this producer also fails later records or its transaction, so the counts are a lower bound/);
  },

  "the refusals of a probe rank last": async (open) => {
    const page = await open();
    await page.route("**/api/v1/refusals/recent*", async (route) => {
      const json = await (await route.fetch()).json();
      for (const group of json.groups) if (group.topic === lossy) group.topic = `sizegate-probe-0000001f-like-${lossy}`;
      await route.fulfill({ json });
    });
    await page.reload();
    await go(page, "#/refusals");
    const rows = page.getByRole("table", { name: "Refusals in the last hour" }).getByRole("row");
    assert.match(await rows.last().innerText(), /^sizegate-probe-/);
  },

  "a diversion is named and counted": async (open) => {
    const page = await open({ hash: "#/refusals" });
    const rows = await texts(page.getByRole("table", { name: "Refusals in the last hour" }).getByRole("row"));
    assert.match(rows[1], /refused 10 other records failed too/);
    assert.match(rows[8], /diverted 3 records diverted to the side topic since \d+:\d+/);
    assert.match((await texts(page.locator("article .head")))[0], /-0 diverted /);
  },

  "the list and the topic show one count of forwarded batches": async (open) => {
    const page = await open({ hash: `#/topics?q=${diverting}` });
    assert.equal((await texts(page.locator("td[data-label='Forwarded batches']")))[0], "22 2 with diversions");
    await go(page, `#/topics/${diverting}`);
    const [view] = await texts(page.locator("#view"));
    assert.deepEqual(view.match(/\d+ (batches )?forwarded/g), ["22 batches forwarded"]);
    assert.ok(view.includes(`sizegate divert redrive ${diverting} --exceed-rule --apply`), view);
  },

  "these views fit phones and laptops": async (open) => {
    const page = await open();
    for (const view of ["#/topics", "#/refusals", `#/topics/${diverting}`]) {
      await go(page, view);
      for (const width of [375, 768, 1366]) {
        await page.setViewportSize({ width, height: 1200 });
        await assertNoBrokenWords(page, `${view} at ${width}`);
        await assertNoSidewaysScroll(page, `${view} at ${width}`);
      }
    }
  },
});
