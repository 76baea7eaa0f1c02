// No topic of a healthy system is shown above a limit.
//
// url= topics=

import { OPTIONS, assert, go, run } from "./driver.mjs";

await run({
  "no share exceeds 100%": async (open) => {
    const page = await open();
    for (const hash of ["#/topics", ...OPTIONS.topics.split(",").map((topic) => `#/topics/${topic}`)]) {
      await go(page, hash);
      const text = await page.locator("#view").innerText();
      const shares = [...text.matchAll(/([\d,.]+)%/g)].map(([, share]) => Number(share.replaceAll(",", "")));
      assert.ok(shares.length > 0 && shares.every((share) => share <= 100), `${hash}: ${shares}`);
    }
  },
});
