// No topic of a healthy system is shown above a limit.
//
// url= topics= offloaded=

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

  "a value that would be offloaded if it were larger is not near a limit": async (open) => {
    const page = await open({ hash: `#/topics/${OPTIONS.offloaded}` });
    const row = page.getByRole("table", { name: "Gates of this topic" }).getByRole("row", { name: /^record/ });
    assert.match(await row.innerText(), /9\d%\s+none/);
    assert.equal(await row.locator(".bar").getAttribute("class"), "bar within");
  },
});
