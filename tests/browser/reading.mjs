// The lists and a topic's page lead to what the reader is looking for, and keep the reader's place.
//
// url= kcat= bootstrap= strict= logs= side= scans= fallback= watched= fillers=

import { OPTIONS, assert, assertAccessible, back, go, run, settled, view } from "./driver.mjs";
import { api, produce, refresh, text, untilFocusedOnScreen } from "./traffic.mjs";

const { strict, logs, side, scans, fallback, watched } = OPTIONS;
const fillers = OPTIONS.fillers.split(",");
const cards = (page) => page.getByRole("article");
const heading = (page, name) => page.getByRole("heading", { level: 1, name, exact: true });
const inView = (page, name) => page.getByRole("main").getByRole("link", { name, exact: true }).first();

/** Causes refusals while the list is below the screen, and waits until it has the last one. */
async function refuseMore(page, times, clientId) {
  await page.evaluate(() => scrollTo(0, 0));
  assert.ok(!await produce(strict, Array(times).fill(70_000), clientId));
  const [newest] = (await api("refusals")).refusals;
  await refresh(page);
  await page.getByRole("article", { name: `Refusal ${newest.id}`, exact: true }).waitFor();
}

await run({
  "the focus and the selection outlive new refusals, even a page of them": async (open) => {
    assert.ok(!await produce(strict, [70_000, 80_000], "app"));
    const page = await open({ hash: "#/refusals", height: 400 });
    const [first, second] = await Promise.all([0, 1].map((i) => cards(page).nth(i).getAttribute("aria-label")));
    await page.getByRole("article", { name: first }).getByRole("button").focus();
    await page.getByRole("article", { name: second }).locator(".text").evaluate((node) => getSelection().selectAllChildren(node));
    const inUse = () => page.evaluate(() => [document.activeElement.ariaLabel, getSelection().toString()]);
    const before = await inUse();
    assert.match(before.join(" "), /^Copy refusal .* 70,011 bytes/);
    for (const times of [1, 30]) {
      await refuseMore(page, times, "app-2");
      assert.deepEqual(await inUse(), before, `after ${times}`);
    }
    assert.equal(await cards(page).count(), 27);
    await heading(page, "Refusals").click();
    await refuseMore(page, 1, "app-2");
    assert.equal(await cards(page).count(), 25);
  },

  "an alert keeps the focus when the order of the alerts changes": async (open) => {
    const page = await open();
    const alerts = page.locator(".groups > li");
    assert.match(await text(alerts.last()), /client app /);
    await alerts.last().getByRole("link", { name: "app", exact: true }).focus();
    assert.ok(!await produce(strict, Array(40).fill(70_000), "app"));
    await refresh(page);
    await alerts.first().getByRole("link", { name: "app", exact: true }).and(page.locator(":focus")).waitFor();
    assert.equal(await alerts.count(), 2);
  },

  "Show more moves the focus to the first new card": async (open) => {
    const page = await open({ hash: "#/refusals" });
    await page.getByRole("link", { name: "Show more" }).focus();
    await page.keyboard.press("Enter");
    await untilFocusedOnScreen(cards(page).nth(25));
  },

  "a client ID leads to that client's refusals, and a partition's name to its own": async (open) => {
    const page = await open();
    for (const from of ["#/topics", "#/clients", "#/refusals", `#/topics/${strict}`]) {
      await go(page, from);
      await page.getByRole("link", { name: "app", exact: true }).first().click();
      await page.getByText("42 of 74 refusals").waitFor();
      assert.equal(await page.getByLabel("Exact client ID").inputValue(), "app");
      assert.deepEqual([...new Set(await cards(page).locator(".client").allInnerTexts())], ["app"], from);
    }
    assert.ok(await produce(watched, [100_000]));
    await go(page, "#/topics");
    await page.getByLabel("Filter by name").fill(`${watched}-0`);
    await page.getByRole("link", { name: /^Search the refusals/ }).click();
    await page.getByText("1 of 75 refusals").waitFor();
    assert.equal(await text(cards(page).locator(".name")), `${watched}-0`);
    await page.getByLabel(/^Filter by topic/).fill(`${watched}-1`);
    await page.getByText("Nothing matches the filter.").waitFor();
  },

  "more than a page of topics can be ordered by their largest record": async (open) => {
    for (const [i, bytes] of [[7, 30_000], [54, 500_000], [2, 900]]) assert.ok(await produce(fillers[i], [100, bytes]));
    const page = await open({ hash: "#/topics?q=filler" });
    await page.getByLabel("Sort by").selectOption({ label: "Largest record" });
    assert.deepEqual((await page.locator("tbody .name").allInnerTexts()).slice(0, 3), [fillers[54], fillers[7], fillers[2]]);
    const sizes = (await page.locator("td[data-label='Largest record sent']").allInnerTexts()).slice(0, 4);
    assert.deepEqual(sizes, ["488 KiB", "29.3 KiB", "909 B", "not measured"]);
    await page.getByRole("link", { name: "Next" }).click();
    await untilFocusedOnScreen(page.getByText(/showing 51 to 55/));
  },

  "Back and a reload restore the position, the focus and the fields": async (open) => {
    const page = await open({ hash: "#/topics" });
    await page.getByLabel("Filter by name").fill("filler");
    await page.getByLabel("Sort by").selectOption("size");
    const name = await page.locator("tbody .name").nth(44).innerText();
    await inView(page, name).scrollIntoViewIfNeeded();
    const { y } = await inView(page, name).boundingBox();
    await inView(page, name).click();
    await heading(page, name).waitFor();
    // A click saves the position. This one comes after Back has changed the address, and before the view has followed.
    await page.evaluate(() => addEventListener("popstate", () => document.body.click(), { once: true }));
    for (const [step, take] of Object.entries({ back: () => back(page), reload: () => page.reload() })) {
      await take();
      await untilFocusedOnScreen(inView(page, name));
      assert.ok(Math.abs((await inView(page, name).boundingBox()).y - y) < 2, step);
      assert.deepEqual([await page.getByLabel("Filter by name").inputValue(), await page.getByLabel("Sort by").inputValue()], ["filler", "size"]);
    }
    await go(page, "#/topics?q=other");
    await page.getByLabel("Filter by name").focus();
    await back(page);
    await inView(page, name).waitFor();
    assert.equal(await page.getByLabel("Filter by name").inputValue(), "filler", "a field follows the address even if it has the focus");
  },

  "a side topic and its origin name each other": async (open) => {
    assert.ok(await produce(logs, [100, ...Array(25).fill(70_000)]));
    const page = await open({ hash: `#/topics/${logs}` });
    assert.match(await text(page.getByRole("main")), new RegExp(`go to the side topic ${side}\\. sizegate has diverted 25 records`));
    await inView(page, side).click();
    await heading(page, side).waitFor();
    await settled(page);
    const shown = await text(page.getByRole("main"));
    assert.match(shown, new RegExp(`This is the side topic of ${logs}\\. .* diverted 25 records since startup`));
    assert.doesNotMatch(shown, /no produce traffic/i);
    await assertAccessible(page, "a side topic");
    await inView(page, logs).click();
    await heading(page, logs).waitFor();
    assert.match(await view(page, `#/topics?q=${side}`), new RegExp(`${side} side topic of ${logs}`));
  },

  "an offloading topic states its threshold, marks a ticket's size and names its fallback topic": async (open) => {
    assert.ok(await produce(scans, [300_000]));
    const page = await open();
    const shown = await view(page, `#/topics/${scans}`);
    assert.match(shown, new RegExp(`Values above 32 KiB go to the object store .* fallback topic ${fallback}\\.`));
    assert.match(shown, /Largest record forwarded since startup: \d{3} bytes\. .* counts as the size of its ticket\..* 300,011 /);
    assert.match(await view(page, `#/topics/${fallback}`), new RegExp(`This is the fallback topic of ${scans}\\.`));
    assert.match(await view(page, `#/topics?q=${scans}`), / 293 KiB /);
  },

  "the chart opens at the gate that was exceeded, whatever the action": async (open) => {
    assert.ok(await produce(watched, [100_000]) && await produce(strict, [100]));
    const page = await open();
    for (const [topic, chart] of [[strict, "Records"], [watched, "Records"], [logs, "Records"], [fillers[7], "Batches (wire size)"]]) {
      await go(page, `#/topics/${topic}`);
      assert.equal(await page.locator(".choices [aria-current]").innerText(), chart, topic);
    }
  },

  "on a phone, an alert's link names its target and is large enough to tap": async (open) => {
    const page = await open({ width: 375, height: 667 });
    const link = page.locator(".groups").getByRole("link", { name: /^Latest refusal, / }).first();
    const { width, height } = await link.boundingBox();
    assert.ok(width >= 44 && height >= 44, `${width} × ${height}`);
    await link.click();
    await page.getByRole("heading", { level: 1, name: /^Refusal / }).waitFor();
  },

  "the pause button says what it will do, and stops the updates": async (open) => {
    const page = await open({ hash: "#/refusals" });
    await page.clock.install();
    await page.getByRole("button", { name: "Pause updates" }).click();
    assert.ok(!await produce(strict, [70_000], "late"));
    await page.clock.runFor(60_000);
    await page.evaluate(() => fetch("/livez"));
    assert.equal(await inView(page, "late").count(), 0);
    await page.getByRole("button", { name: "Resume updates" }).click();
    await inView(page, "late").waitFor();
    await page.getByRole("button", { name: "Pause updates" }).waitFor();
  },
});
