// The Lingering tab lists an unconfirmed producer below the confirmed ones, and nothing else on the page mentions it.
//
// url= topic=

import { OPTIONS, assert, assertAccessible, assertNoBrokenWords, assertNoSidewaysScroll, go, run } from "./driver.mjs";

const hash = "#/lingering";
const text = async (locator) => (await locator.innerText()).replace(/\s+/g, " ");

await run({
  "the producer is listed with its record's age and the other causes": async (open) => {
    const page = await open({ hash });
    const listing = page.getByRole("region", { name: "Unconfirmed delays" });
    assert.match(await text(listing.getByRole("row").nth(1)), new RegExp(`^${OPTIONS.topic} export .* [\\d.]+ s 1 MiB 1 MiB 1 time`));
    assert.match(await text(listing), /backlog in the producer.*slow clock.*connect or log in.*application's input.*Age on arrival/i);
    const view = await text(page.locator("#view"));
    assert.match(view, /No delay has been confirmed.*Unconfirmed delays.*cannot see.*record-queue-time-max/);
    assert.doesNotMatch(view, /No (other )?producer/);
  },

  "an unconfirmed producer raises no badge and needs no attention": async (open) => {
    const page = await open({ hash });
    assert.equal(await text(page.locator("#sections").getByRole("link", { name: "Lingering" })), "Lingering");
    assert.doesNotMatch(await page.locator("#attention").textContent(), /delay/);
  },

  "both lists fit phones and laptops, with the confirmed one first": async (open) => {
    for (const width of [375, 768, 1366]) {
      const page = await open({ width });
      await page.route("**/api/v1/lingering*", async (route) => {
        const json = await (await route.fetch()).json();
        json.lingering = [{ ...json.unconfirmed[0], client_id: "checkout", suggestion: "A confirmed wait." }];
        await route.fulfill({ json });
      });
      await go(page, hash);
      await page.getByText("A confirmed wait.").waitFor();
      assert.match(await text(page.locator("#view")), /A confirmed wait\..* checkout .*Unconfirmed delays.* export /);
      await assertNoBrokenWords(page, `at ${width}`);
      await assertNoSidewaysScroll(page, `at ${width}`);
      await assertAccessible(page, `at ${width}`);
    }
  },
});
