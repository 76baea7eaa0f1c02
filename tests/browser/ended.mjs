// A stuck consumer and a lingering producer need attention only for ten minutes after they were last detected.
//
// url= topic=

import { OPTIONS, assert, go, run, settled } from "./driver.mjs";

const text = async (locator) => (await locator.innerText()).replace(/\s+/g, " ");

/** Opens the page with the proxy's stuck consumer, and a lingering producer like it, both last detected `minutes` ago. */
async function openAfter(open, minutes) {
  const page = await open();
  const { stuck } = await (await page.request.get(`${OPTIONS.url}/api/v1/fetch`)).json();
  assert.equal(stuck.length, 1);
  const lingering = [{ ...stuck[0], linger_seconds: 1, suggestion: "A confirmed wait." }];
  await page.route("**/api/v1/lingering*", (route) => route.fulfill({ json: { lingering, unconfirmed: [] } }));
  await page.clock.setFixedTime(Date.parse(stuck[0].last_at) + minutes * 60_000);
  await page.reload();
  await settled(page);
  return page;
}

/** Returns whether the first screen, the badges and the topic's page each mention the consumer and the producer. */
async function mentions(page) {
  const [attention, tabs] = [await page.locator("#attention").textContent(), await text(page.locator("#sections"))];
  await go(page, `#/topics/${OPTIONS.topic}`);
  const topic = await text(page.locator("#view"));
  return [
    /1 consumer is stuck/.test(attention), /1 producer may be delaying/.test(attention),
    /Consumers 1/.test(tabs), /Lingering 1/.test(tabs),
    /Consumers stuck/.test(topic), /Producers that delay/.test(topic),
  ];
}

await run({
  "both need attention after nine minutes": async (open) => {
    assert.deepEqual(await mentions(await openAfter(open, 9)), Array(6).fill(true));
  },

  "after eleven minutes, only their tabs list them, with their times": async (open) => {
    const page = await openAfter(open, 11);
    assert.deepEqual(await mentions(page), Array(6).fill(false));
    for (const [tab, name] of [["consumers", "Consumers stuck on a large batch"], ["lingering", "Producers that delay large records"]]) {
      await go(page, `#/${tab}`);
      assert.match(await text(page.getByRole("table", { name })), new RegExp(`${OPTIONS.topic}.* 11 min\\w* ago`));
    }
  },
});
