// A family's limit of 983,052 bytes applies to each record, and a member only reports the limits that it inherits.
//
// url= burst= observed= compressed= member=

import { OPTIONS, assert, assertNoBrokenWords, assertNoSidewaysScroll, run, view } from "./driver.mjs";

const { burst, observed, compressed, member } = OPTIONS;

await run({
  "a full batch of small records is far from the limit": async (open) => {
    for (const width of [375, 1366]) {
      const page = await open({ width });
      assert.match(await view(page, `#/topics?q=${burst}`), /batch 2% of 960 KiB · per record, family/);
      await assertNoSidewaysScroll(page, `the list at ${width}`);
      assert.match(await view(page, `#/topics/${burst}`), /983,052 per record, lowered to fit .* 19,961 .*?2% .*Limit: 983,052 bytes, per record/);
      await assertNoBrokenWords(page, `the topic at ${width}`);
    }
  },

  "a sampled record makes the share a lower bound, and an unmeasured one leaves it out": async (open) => {
    const page = await open();
    let largest = {};
    await page.route("**/api/v1/topics*", async (route) => {
      const json = await (await route.fetch()).json();
      for (const topic of json.topics) Object.assign(topic, { at_least_gates: ["record"], largest: { ...topic.largest, ...largest } });
      await route.fulfill({ json });
    });
    assert.match(await view(page, `#/topics/${burst}`), / at least 19,961 at least 2% /);
    largest = { record_bytes: null };
    assert.match(await view(page, `#/topics?q=${burst}`), /batch limit 960 KiB/);
  },

  "an observed record exceeds the limit, and a compressed one does not": async (open) => {
    const page = await open();
    assert.match(await view(page, `#/topics?q=${observed}`), /batch 203% of 960 KiB/);
    assert.match(await view(page, `#/topics?q=${compressed}`), /batch <1% of 960 KiB/);
  },

  "an observed main topic is not promised protection": async (open) => {
    assert.match(await view(await open(), `#/topics/${observed}`), /If sizegate only observes the main topic, it stores larger records/);
  },

  "a member only reports the limits that it inherits": async (open) => {
    const page = await open();
    const text = await view(page, `#/topics/${member}`);
    assert.match(text, /as a family member, it only reports the size limits that it inherits/);
    assert.doesNotMatch(text, /oversized batches are refused/);
    assert.match(await view(page, `#/topics/${burst}`), /oversized batches are refused/);
  },
});
