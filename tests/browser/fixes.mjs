// Prints the fixes that the Families tab shows, so that a test can follow them.
//
// url=

import { run } from "./driver.mjs";

await run({
  "the Families tab has fixes": async (open) => {
    const page = await open({ hash: "#/families" });
    console.log(JSON.stringify({ fixes: await page.locator("#view .fixes").innerText() }));
  },
});
