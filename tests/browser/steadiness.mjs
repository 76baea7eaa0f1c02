// The lists put first what matters, and stay where they are while alerts and refusals arrive.
//
// url= kcat= bootstrap= strict= logs= scans= watched= fillers= config=

import { readFileSync, writeFileSync } from "node:fs";

import { OPTIONS, assert, back, go, run, settled, view } from "./driver.mjs";
import { answer } from "./form.mjs";
import { api, produce, refresh, text, untilFocusedOnScreen } from "./traffic.mjs";

const { strict, logs, scans, watched, config } = OPTIONS;
const [plain] = OPTIONS.fillers.split(",");
const cards = (page) => page.getByRole("article");
const attention = (page) => page.getByRole("region", { name: "Needs attention" });
const names = (page) => page.locator("tbody .name").allInnerTexts();

async function picture(page, name) {
  if (process.env.SIZEGATE_SCREENSHOTS) await page.screenshot({ path: `${process.env.SIZEGATE_SCREENSHOTS}/${name}-${page.viewportSize().width}.png` });
}

/** Causes refusals, and waits until the page has loaded them. */
async function refuse(page, times, clientId) {
  assert.ok(!await produce(strict, Array(times).fill(70_000), clientId));
  await refresh(page);
  await page.getByRole("table", { name: "Refusals in the last hour" }).getByText(clientId, { exact: true }).waitFor();
}

await run({
  "refused, diverted and offloaded records count for the largest record, and the chart says what it lacks": async (open) => {
    assert.ok(!await produce(strict, [900_000], "quiet"));
    for (const [topic, bytes] of [[logs, 500_000], [scans, 200_000], [plain, 30_000]]) assert.ok(await produce(topic, [bytes], "honest"));
    const page = await open({ hash: "#/topics?order=size" });
    assert.deepEqual((await names(page)).slice(0, 4), [strict, logs, scans, plain]);
    const sizes = await page.locator("td[data-label='Largest record sent']").allInnerTexts();
    assert.deepEqual(sizes.slice(0, 4), ["879 KiB", "488 KiB", "195 KiB", "29.3 KiB"]);
    assert.match(await view(page, `#/topics/${scans}`), /The chart leaves out .* The largest record sent was 200,011 bytes\./);
    assert.doesNotMatch(await view(page, `#/topics/${plain}`), /The chart leaves out/);
  },

  "the most urgent topics are in the order of their alerts": async (open) => {
    assert.ok(await produce(watched, Array(30).fill(100_000)));
    const page = await open();
    const alerted = await attention(page).locator(".groups > li > strong > a").allInnerTexts();
    assert.deepEqual(alerted, [strict, logs, watched]);
    assert.deepEqual((await names(page)).slice(0, 3), alerted);
    assert.match((await names(page))[3], /^invoices-.*-dlt$/);
  },

  "a member that is too small gets one number, and makes its main topic's verdict amber": async (open) => {
    const [{ main, members: [member] }] = (await api("families")).families;
    const [needed] = /\d+$/.exec(member.gates.find(({ gate }) => gate === "batch").fix.text);
    const page = await open({ hash: `#/explain?topic=${member.topic}&value_bytes=1500000&max_request_size=3MB` });
    assert.match(await text(answer(page).locator(".changes")), new RegExp(`max.message.bytes=${needed}\\b`));
    await go(page, `#/explain?topic=${main}&value_bytes=1500000&max_request_size=3MB`);
    await answer(page).locator(".outcome.near").getByText(`${main} accepts the record`).waitFor();
  },

  "a chart without forwarded records says what it shows": async (open) => {
    assert.match(await view(await open(), `#/topics/${logs}?of=estimate`), /The chart shows forwarded records, and none has been measured yet/);
  },

  "paused data has its time on a phone": async (open) => {
    const page = await open({ width: 375, height: 667 });
    await page.getByRole("button", { name: "Pause updates" }).click();
    await page.getByText(/^Updated \d+:\d+/).waitFor();
  },

  "a filter below five alerts stays in place while the reader types, and Enter shows its result": async (open) => {
    for (const client of ["a", "b"]) assert.ok(!await produce(strict, [70_000], client));
    for (const [width, height] of [[1280, 720], [375, 667]]) {
      const isOnScreen = async (page) => (await page.locator("tbody .name").first().boundingBox()).y < height - 20;
      const page = await open({ width, height });
      const filter = page.getByLabel("Filter by name");
      await filter.click();
      const { y } = await filter.boundingBox();
      await filter.pressSequentially(scans.slice(0, 5));
      assert.equal((await filter.boundingBox()).y, y, `while typing at ${width}`);
      await filter.press("Enter");
      assert.ok(await isOnScreen(page), `typed at ${width}`);
      assert.ok(await isOnScreen(await open({ hash: `#/topics?q=${scans}`, width, height })), `linked at ${width}`);
    }
  },

  "the keyboard reaches the alerts through their link": async (open) => {
    const page = await open({ hash: "#/clients" });
    await page.getByRole("link", { name: /^View \d+ alerts$/ }).press("Enter");
    await untilFocusedOnScreen(attention(page));
    await page.keyboard.press("Tab");
    assert.equal(await attention(page).locator(":focus").count(), 1);
  },

  "an alert's fixes stay open and keep the focus when another alert appears": async (open) => {
    const page = await open();
    const summary = attention(page).getByText("Show fixes");
    await summary.press("Enter");
    writeFileSync(config, `${readFileSync(config, "utf8")}\nrefusals: {record_key: hash}\n`);
    await attention(page).getByText("Restart required").waitFor();
    assert.equal(await attention(page).locator("details[open] > summary:focus").count(), 1);
  },

  "the last cards stay in place while refusals arrive, and so does a card after Back": async (open) => {
    assert.ok(!await produce(strict, Array(30).fill(70_000), "first"));
    const page = await open({ hash: "#/refusals" });
    const card = page.getByRole("article", { name: await cards(page).nth(23).getAttribute("aria-label"), exact: true });
    await card.scrollIntoViewIfNeeded();
    const { y } = await card.boundingBox();
    await refuse(page, 30, "second");
    assert.ok(Math.abs((await card.boundingBox()).y - y) < 2, "after an update");
    await card.getByRole("link", { name: /^ID / }).click();
    await page.getByRole("heading", { level: 1, name: /^Refusal / }).waitFor();
    assert.ok(!await produce(strict, Array(30).fill(70_000), "third"));
    await back(page);
    await untilFocusedOnScreen(card.getByRole("link", { name: /^ID / }));
    assert.ok(Math.abs((await card.boundingBox()).y - y) < 2, "after Back");
    await page.evaluate(() => scrollTo(0, 0));
    await refresh(page);
    await cards(page).first().getByText("third", { exact: true }).waitFor();
  },

  "the first card stays in place while refusals arrive, until the reader asks for them": async (open) => {
    for (const [width, height] of [[1200, 500], [375, 667]]) {
      const page = await open({ hash: "#/refusals", width, height });
      const card = page.getByRole("article", { name: await cards(page).first().getAttribute("aria-label"), exact: true });
      await card.evaluate((node) => node.scrollIntoView({ block: "end" }));
      await page.evaluate(() => scrollBy(0, -100));
      const { y } = await card.boundingBox();
      await refuse(page, 30, `at-${width}`);
      assert.ok(Math.abs((await card.boundingBox()).y - y) < 2, `at ${width}`);
      await picture(page, "newer");
      await page.getByRole("button", { name: "Show 30 newer refusals" }).click();
      await untilFocusedOnScreen(cards(page).first().filter({ hasText: `at-${width}` }));
    }
  },

  "a page that is left at its top stays there while a refusal arrives": async (open) => {
    const page = await open({ hash: "#/refusals", height: 2400 });
    assert.ok((await cards(page).first().boundingBox()).y < 2000);
    await refuse(page, 1, "unwatched");
    assert.equal(await page.evaluate(() => scrollY), 0);
  },

  "Back returns to a link to the latest refusal, although another is now the latest": async (open) => {
    const page = await open({ hash: "#/refusals" });
    const latest = page.getByRole("row").filter({ hasText: "second" }).getByRole("link", { name: /^Latest refusal/ });
    await latest.click();
    await page.getByRole("heading", { level: 1, name: /^Refusal / }).waitFor();
    assert.ok(!await produce(strict, [70_000], "second"));
    await back(page);
    await untilFocusedOnScreen(latest);
  },

  "no column is clipped on a tablet, and no labels of a chart overlap on a phone": async (open) => {
    for (const width of [740, 800, 1024, 1160]) {
      const page = await open({ hash: "#/refusals", width });
      await picture(page, "groups");
      assert.equal(await page.locator(".table").evaluate((table) => table.scrollWidth - table.clientWidth), 0, `at ${width}`);
    }
    assert.ok(await produce(plain, [300, 20_000]));
    for (const width of [320, 375, 414]) {
      const page = await open({ width });
      for (const topic of [plain, strict]) {
        await go(page, `#/topics/${topic}`);
        const boxes = await page.locator(".drawing .label").evaluateAll((labels) => labels.map((label) => label.getBoundingClientRect().toJSON()));
        assert.ok(boxes.length > 1 && boxes.slice(1).every((box, i) => box.left > boxes[i].right), `${topic} at ${width}`);
      }
      await page.locator(".chart").scrollIntoViewIfNeeded();
      await picture(page, "chart");
    }
  },

  "a member that is too small has a mark, which leads to the alerts every time": async (open) => {
    const page = await open({ hash: "#/topics?q=invoices", width: 375, height: 667 });
    await picture(page, "member");
    await page.getByRole("link", { name: "too small for its main topic" }).first().click();
    await untilFocusedOnScreen(attention(page));
    await page.getByRole("link", { name: "too small for its main topic" }).first().click();
    await untilFocusedOnScreen(attention(page));
  },

  "the newest of many jobs with records of one size is listed first": async (open) => {
    for (let job = 1; job <= 6; job++) assert.ok(!await produce(strict, [950_000], `job-${job}`));
    const page = await open({ hash: `#/topics/${strict}` });
    assert.equal(await page.getByRole("table", { name: "Senders of large records" }).locator(".name").first().innerText(), "job-6");
  },

  "a sender without refusals is no link, and an evicted refusal is found by its client and its ID": async (open) => {
    const page = await open({ hash: `#/topics/${plain}` });
    assert.ok(await produce(plain, [40_000], "blameless"));
    await refresh(page);
    await page.getByRole("main").getByText("blameless").waitFor();
    assert.equal(await page.getByRole("link", { name: "blameless" }).count(), 0);
    assert.ok(!await produce(strict, Array(1_000).fill(66_000), "noisy"));
    assert.ok(!(await api("refusals")).refusals.some((refusal) => refusal.client_id === "quiet"));
    await go(page, `#/topics/${strict}`);
    await page.getByRole("link", { name: "quiet", exact: true }).first().click();
    await page.getByRole("heading", { level: 1, name: "Refusals" }).waitFor();
    await settled(page);
    assert.match(await text(cards(page)), /900,011 bytes/);
    const id = (await cards(page).getAttribute("aria-label")).split(" ")[1];
    await go(page, "#/refusals");
    await page.getByLabel(/^Filter by topic/).fill(`id=${id}`);
    assert.equal(await cards(page).getAttribute("aria-label"), `Refusal ${id}`);
  },
});
