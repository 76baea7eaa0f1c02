// The page shows a large record that no histogram holds, and says which numbers come from a sample.
//
// url= exact= sampled= unmeasured= unruled=

import { OPTIONS, assert, assertAccessible, assertNoBrokenWords, assertNoSidewaysScroll, go, run, view } from "./driver.mjs";

const { exact, sampled, unmeasured, unruled } = OPTIONS;

await run({
  "exact sizes are stated as facts": async (open) => {
    const text = await view(await open(), `#/topics/${exact}?of=record`);
    assert.match(text, /Forwarded since startup: largest 510 bytes, average 510/);
    assert.match(text, / 510 <1% /);
    assert.doesNotMatch(text, /at least|sample|sizegate measured/);
  },

  "sampled sizes and their shares are lower bounds, and wire sizes are not": async (open) => {
    const page = await open();
    const text = await view(page, `#/topics/${sampled}?of=record`);
    assert.match(text, /at least 3,000,012 at least 71% .* at least 500 at least 0.01% /);
    assert.match(text, /largest at least 3,000,012 bytes, sample average 510/);
    assert.match(text, /measured 300 of 301 records\..*Limits apply to every record\..*decode: always or run sizegate scan/);
    assert.match(await view(page, `#/topics?q=${sampled}`), /batch \d+% of .* record at least 71% of 4 MiB/);
    assert.match(await view(page, `#/topics/${sampled}?of=batch`), /largest [\d,]+ bytes, average/);
  },

  "a topic without one measured record shows its largest": async (open) => {
    const page = await open();
    assert.match(await view(page, `#/topics/${unmeasured}?of=record`), /largest at least 3,000,012 bytes Limit.*measured 0 of 1 record\./);
    // This gate has no limit that would extend the axis.
    await go(page, `#/topics/${sampled}?of=uncompressed`);
    const [marker, chart] = await Promise.all([".largest", ".drawing"].map((selector) => page.locator(selector).boundingBox()));
    assert.ok(marker.x > chart.x && marker.x < chart.x + chart.width);
  },

  "the first view of a topic gives its largest record, although the chart shows batches": async (open) => {
    const page = await open();
    assert.match(await view(page, `#/topics/${unruled}`), /No matching rule .* Largest record forwarded since startup: at least 2,400,012 bytes\./);
    assert.match(await view(page, `#/topics/${exact}`), /Largest record forwarded since startup: 510 bytes\./);
  },

  "a topic lists the senders of its large records, and says that sampling misses some": async (open) => {
    const page = await open();
    assert.match(await view(page, `#/topics/${unruled}`), /shop none librdkafka\/2\.16\.1 127\.0\.0\.1:\d+ at least 2,400,012 .*Sampling misses some senders/);
    assert.match(await view(page, `#/topics/${exact}`), /No record of 16 KiB or more was seen/);
  },

  "these views fit phones and laptops": async (open) => {
    for (const width of [375, 768, 1366]) {
      const page = await open({ width });
      for (const hash of [`#/topics?q=${sampled}`, `#/topics/${sampled}?of=record`]) {
        await go(page, hash);
        await assertNoBrokenWords(page, `${hash} at ${width}`);
        await assertNoSidewaysScroll(page, `${hash} at ${width}`);
      }
      await assertAccessible(page, `the topic at ${width}`);
    }
  },
});
