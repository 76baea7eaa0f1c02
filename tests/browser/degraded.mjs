// The page of a sizegate whose control plane has no login.
//
// url= features=NAME,NAME

import { OPTIONS, assert, assertAccessible, run } from "./driver.mjs";

await run({
  "the features that are off are listed with the remedy": async (open) => {
    const page = await open();
    const attention = page.getByRole("region", { name: "Needs attention" });
    const item = attention.getByRole("listitem").filter({ hasText: "These features are off" });
    await item.waitFor();
    assert.match(await page.locator("#summary").innerText(), /^Ready/);
    assert.equal(await attention.locator(".over").count(), 0);
    assert.match(await item.innerText(), /set cluster\.admin\.sasl/);
    const names = await item.getByRole("listitem").allInnerTexts();
    assert.deepEqual(names.map((text) => text.split(":")[0]), OPTIONS.features.split(","));
    await assertAccessible(page, "the list of features");
  },
});
