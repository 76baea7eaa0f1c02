// The page in front of a real Kafka and a real sizegate, with traffic that was refused: what a person on call does.
//
// url= topic= main= member= lingers= remedy= mistake= loans= returns= deposits=

import { OPTIONS, assert, assertAccessible, assertNoBrokenWords, assertNoSidewaysScroll, back, go, run, settled, violations } from "./driver.mjs";

const { topic, main, member, lingers, remedy, mistake, loans, returns, deposits } = OPTIONS;
const SECTIONS = ["topics", "refusals", "families", "clients", "consumers", "lingering", "claims", "explain"];
/** Sections that are shown where there is something in them. */
const MORE = ["replicas"];
const VIEWS = [...[...SECTIONS, ...MORE].map((section) => `#/${section}`), "#/refusal/0", `#/topics/${topic}`];

const row = (page, name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
const json = async (path) => (await fetch(OPTIONS.url + path)).json();
const focused = (page) => page.evaluate(() => document.activeElement.textContent.trim().slice(0, 60));

await run({
  "the page says how sizegate fares and has the landmarks that screen readers jump to": async (open) => {
    const page = await open();
    assert.equal(await page.title(), "Topics · sizegate");
    const summary = (await page.locator("#summary").innerText()).replace(/\s+/g, " ");
    assert.match(summary, /^Degraded.* client connections? .*topics? on 1 broker.*memory budget in use$/);
    for (const role of ["banner", "main", "contentinfo"]) assert.equal(await page.getByRole(role).count(), 1, role);
    const nav = page.getByRole("navigation", { name: "Sections" });
    assert.deepEqual(await nav.getByRole("link").evaluateAll((links) => links.map((link) => link.getAttribute("href"))),
      SECTIONS.map((section) => `#/${section}`));
    assert.equal(await nav.locator("[aria-current=page]").innerText(), "Topics");
    assert.equal(await page.getByRole("heading", { level: 1 }).count(), 1);
    assert.equal(await page.locator("#instance").innerText(), (await json("/api/v1/status")).instance);
    assert.deepEqual(await violations(page), []);
  },

  "whoever is woken sees what was refused in the last ten minutes, by topic, gate and client": async (open) => {
    const page = await open();
    const lines = page.getByRole("region", { name: "Needs attention" }).locator(".groups > li");
    const told = (await lines.allInnerTexts()).map((line) => line.replace(/\s+/g, " "));
    const { groups } = await json("/api/v1/refusals/recent");
    assert.equal(told.length, Math.min(5, groups.length) + (groups.length > 5 ? 1 : 0), told.join("\n"));
    const [most] = groups.filter((group) => group.topic === topic && group.client_id === "library-import");
    const line = told.find((line) => line.startsWith(`${topic}:`) && line.includes(`at the ${most.gate} gate`) && line.includes("client library-import"));
    assert.match(line, new RegExp(`: ${most.last_ten_minutes} batches refused in the last 10 minutes .*${most.last_hour} in the last hour, first at \\d\\d:\\d\\d:\\d\\d \\S+ Latest refusal, .*ago`));
    assert.ok(told.some((line) => line.includes("forwarded over a limit")), "what is only observed says so");
    await lines.filter({ hasText: "library-import" }).first().getByRole("link").last().click();
    await page.getByRole("heading", { level: 1, name: `Refusal ${most.last_id}` }).waitFor();
    await page.getByRole("article", { name: `Refusal ${most.last_id}` }).waitFor();
    assert.equal(new URL(page.url()).hash, `#/refusal/${most.last_id}`);
    assert.equal(await page.getByRole("navigation", { name: "Sections" }).locator("[aria-current=page]").innerText().then((text) => text.split(/\s/)[0]), "Refusals");
    await page.reload();
    await page.getByRole("article", { name: `Refusal ${most.last_id}` }).waitFor();
    await go(page, "#/refusal/ffffff0");
    await page.getByText("Search the log for id=ffffff0.").waitFor();
  },

  "a refusal is copied with its address, with the clipboard and without": async (open) => {
    const page = await open({ hash: "#/refusals" });
    const [newest] = (await json("/api/v1/refusals")).refusals;
    const button = page.getByRole("button", { name: `Copy refusal ${newest.id}` });
    await page.evaluate(() => {
      globalThis.copied = [];
      navigator.clipboard.writeText = async (text) => globalThis.copied.push(text);
      document.addEventListener("copy", () => globalThis.copied.push(document.activeElement.value));
    });
    await button.click();
    await page.getByRole("status").getByText("Copied").waitFor({ state: "attached" });
    await page.evaluate(() => { navigator.clipboard.writeText = async () => { throw new Error("not here"); }; });
    await button.click();
    await page.waitForFunction(() => globalThis.copied.length === 2);
    const [first, second] = await page.evaluate(() => globalThis.copied);
    assert.equal(first, second);
    assert.ok(first.includes(newest.text) && first.endsWith(`/#/refusal/${newest.id}`), first);
  },

  "a changed configuration with a mistake is shown with its line": async (open) => {
    const page = await open();
    const attention = page.getByRole("region", { name: "Needs attention" });
    assert.match(await attention.innerText(), /The configuration reload failed/);
    assert.match(await attention.locator("pre").innerText(), new RegExp(mistake));
  },

  "blocked and refused topics come first, with a bar, a share and a source for every gate": async (open) => {
    const page = await open();
    assert.equal(await page.getByRole("row").nth(1).locator("a.name").innerText(), deposits);
    const alerted = new Set(await page.locator(".groups > li > strong > a").allInnerTexts());
    assert.ok(alerted.has(topic));
    assert.deepEqual((await page.locator("tbody .name").allInnerTexts()).slice(1, alerted.size + 1), [...alerted]);
    const first = row(page, topic);
    const gates = first.locator(".gates li");
    const words = await gates.allInnerTexts();
    const limits = (await json(`/api/v1/topics?topic=${topic}`)).topics[0].limits;
    assert.equal(words.length, limits.length);
    limits.forEach((limit, i) => assert.ok(words[i].startsWith(limit.gate), words[i]));
    assert.ok(words.some((text) => / \d+% of 64 KiB · rule “library-events” · \d+ over limit$/.test(text.replace(/\s+/g, " "))), words.join("\n"));
    assert.equal(await gates.locator("svg.bar").count(), limits.length);
  },

  "filtering by typing narrows the list, and the address keeps the filter": async (open) => {
    const page = await open();
    const all = await page.getByRole("row").count();
    await page.getByLabel("Filter by name").pressSequentially(topic.toUpperCase());
    await row(page, topic).waitFor();
    assert.equal(await page.getByRole("row").count(), 2, `of ${all}`);
    assert.match(await page.getByText(/1 of \d+ topics/).innerText(), /1 of/);
    assert.equal(new URL(page.url()).hash, `#/topics?q=${topic.toUpperCase()}`);
    await page.reload();
    await settled(page);
    assert.equal(await page.getByLabel("Filter by name").inputValue(), topic.toUpperCase());
    assert.equal(await page.getByRole("row").count(), 2);
    await page.getByLabel("Filter by name").fill("no-such-topic");
    await page.getByText("No topics match.").waitFor();
    await page.getByLabel("Filter by name").fill("");
    await page.getByLabel("Show", { exact: true }).selectOption({ label: "With refusals" });
    await row(page, topic).waitFor();
    assert.ok(await page.getByRole("row").count() < all);
  },

  "a topic opens by a click: limits, sizes with the limit drawn on them, refusals": async (open) => {
    const page = await open();
    await page.getByRole("main").getByRole("link", { name: topic, exact: true }).click();
    // The view before it is settled too.
    await page.getByRole("heading", { level: 1, name: topic }).waitFor();
    await settled(page);
    assert.equal(await page.title(), `${topic} · sizegate`);
    assert.equal(await focused(page), topic, "the heading has the focus, so that it is read");
    const limits = (await json(`/api/v1/topics?topic=${topic}`)).topics[0].limits;
    const table = page.getByRole("table", { name: "Gates of this topic" });
    for (const limit of limits) {
      const text = await table.getByRole("row").filter({ has: page.getByRole("rowheader", { name: new RegExp(`^${limit.gate}`) }) }).innerText();
      assert.ok(text.includes(limit.limit_bytes.toLocaleString("en")), text);
    }
    await page.getByRole("link", { name: "Batches (wire size)" }).click();
    await page.locator(".drawing .limit text", { hasText: "limit 1 MiB" }).waitFor();
    await page.getByRole("link", { name: "Records", exact: true }).click();
    await page.locator(".drawing .limit text", { hasText: "limit 64 KiB" }).waitFor();
    assert.equal(await page.locator(".choices [aria-current]").innerText(), "Records");
    await page.getByText("Show as a table").click();
    const counted = (await json(`/api/v1/sizes?topic=${topic}`)).sizes.record;
    const numbers = await page.locator("table.plain td:nth-child(2)").allInnerTexts();
    assert.equal(numbers.reduce((sum, text) => sum + Number(text.replaceAll(",", "")), 0), counted.count);
    for (const chart of ["Batches (wire size)", "Records"]) {
      await back(page);
      assert.equal(await page.locator(".choices [aria-current]").innerText(), chart);
    }
    await back(page);
    await row(page, topic).waitFor();
  },

  "a refusal shows the whole text, the remedy and who sent it": async (open) => {
    const page = await open();
    await page.getByRole("link", { name: /^Refusals/ }).click();
    await settled(page);
    const { refusals } = await json("/api/v1/refusals");
    const [newest] = refusals;
    const article = page.getByRole("article", { name: `Refusal ${newest.id}` });
    const shown = (await article.innerText()).replace(/\s+/g, " ");
    assert.ok(shown.includes(newest.text.split(". ")[0].replaceAll("`", "")) && shown.includes(newest.text.slice(newest.text.lastIndexOf("[gate="))), shown);
    for (const word of [newest.client_id, newest.software, newest.address]) assert.ok(shown.includes(word), word);
    const ruled = page.getByRole("article").filter({ hasText: remedy.split("http")[0] }).first();
    const link = ruled.getByRole("link", { name: /^https:/ });
    assert.equal(await link.getAttribute("href"), remedy.slice(remedy.indexOf("http")));
    assert.equal(await link.getAttribute("rel"), "noopener noreferrer");
    await page.getByLabel("Gate", { exact: true }).selectOption("batch");
    await page.getByText(/^\d+ of \d+ refusals, newest first$/).waitFor();
    const gates = await page.locator("article .chip").allInnerTexts();
    assert.deepEqual([...new Set(gates)], ["batch"]);
    await page.getByLabel("Filter by topic, partition, client, library or refusal ID").fill(newest.id);
    await page.getByLabel("Gate", { exact: true }).selectOption("");
    await page.getByText(/^1 of/).waitFor();
    const recent = page.getByRole("table", { name: "Refusals in the last hour" });
    await page.getByLabel("Filter by topic, partition, client, library or refusal ID").fill("library-import");
    await page.getByText(/ of \d+ refusals/).waitFor();
    for (const row of (await recent.getByRole("row").allInnerTexts()).slice(1)) assert.match(row, /library-import/);
    assert.ok(await recent.getByRole("row").count() > 1);
  },

  "families show who cannot take what the main topic takes": async (open) => {
    const page = await open({ hash: "#/families" });
    await page.getByRole("heading", { level: 2, name: main }).waitFor();
    assert.match(await row(page, member).innerText(), /[\d,]+ bytes short/);
    const attention = page.getByRole("region", { name: "Needs attention" });
    const [gap] = (await json("/api/v1/families")).families.flatMap(({ members }) => members).flatMap(({ gates }) => gates).filter(({ fix }) => fix);
    const assertShowsFix = async (place) => {
      await place.getByText(`needs ${gap.gap_bytes.toLocaleString("en")} more bytes`).first().waitFor();
      assert.match(await place.locator(".command code").first().innerText(), /^sizegate align .*--apply$/);
    };
    await assertShowsFix(page.getByRole("main"));
    await go(page, "#/topics");
    assert.match(await attention.innerText(), /family member/);
    await attention.getByText("Show fixes").click();
    await assertShowsFix(attention);
  },

  "a producer that lingers and a consumer that is stuck are named": async (open) => {
    const page = await open({ hash: "#/lingering" });
    const lingering = page.getByRole("table", { name: "Producers that delay large records" });
    assert.match((await lingering.getByRole("row").nth(1).innerText()).replace(/\s+/g, " "), new RegExp(`^${lingers} payments-export .*\\d(\\.\\d+)? s 1 MiB`));
    await page.getByText("KAFKA-21068").waitFor();
    await go(page, "#/consumers");
    const stuck = page.getByRole("table", { name: "Consumers stuck on a large batch" });
    assert.match(await stuck.getByRole("row").filter({ hasText: member }).innerText(), new RegExp(`^${member}-0`));
    await go(page, "#/topics");
    assert.match(await page.getByRole("region", { name: "Needs attention" }).innerText(), /\d+ consumers? (is|are) stuck/);
    await go(page, `#/topics/${member}`);
    await page.getByRole("heading", { level: 2, name: "Consumers stuck on a large batch" }).waitFor();
  },

  "a claim check: what went to the store, what came back, what is lost, who waits, how the store fares": async (open) => {
    const page = await open();
    const attention = (await page.getByRole("region", { name: "Needs attention" }).innerText()).replace(/\s+/g, " ");
    assert.match(attention, new RegExp(`records? from ${returns} went to the fallback topic \\(\\d+ missing\\), most recently `));
    assert.match(attention, /\d partitions? (is|are) blocked by a value that cannot be read\. Longest wait: .*, on \w+-0 at offset \d+\./);
    assert.match(attention, new RegExp(`Writes to the fallback topic for ${deposits} are failing`));
    assert.match(attention, new RegExp(`Consumers cannot move on: ${deposits}-0 at offset \\d+: .*${deposits}.claim.missing.* sizegate claim inspect ${deposits} 0`));
    assert.ok(await page.getByRole("region", { name: "Needs attention" }).getByRole("link", { name: "Claim check" }).count() >= 3);
    await go(page, "#/claims");
    const text = async (table, name) => (await page.getByRole("table", { name: table }).getByRole("row").filter({ hasText: name }).innerText()).replace(/\s+/g, " ");
    const seen = (await json("/api/v1/claims")).topics.find((one) => one.topic === loans);
    assert.ok(seen.offloaded_records > 0 && seen.redeemed_records > 0 && seen.log_bytes > 0);
    // One of each in a round.
    assert.match(await text("Offloaded values by topic", loans), new RegExp(`^${loans} ${seen.offloaded_records} [\\d.]+ [KM]iB [\\d.]+ (?:[KM]i)?B ${seen.redeemed_records} .* (\\d+) forged \\1 orphaned$`));
    assert.match(await text("Blocked partitions", `inspect ${deposits} 0 0`), /^deposits-0 0 \d+ (s|min) /);
    assert.match(await text("Records sent to fallback topics", returns), new RegExp(`sizegate claim redrive ${returns}`));
    assert.match(await text("Object store operations", "put"), /healthy .*created/);
    await page.getByText(/ of uncompressed values, and wrote /).first().waitFor();
  },

  "clients are listed by client library and version": async (open) => {
    const page = await open({ hash: "#/clients" });
    const table = page.getByRole("table", { name: "Clients by client library and version" });
    for (const { software, version } of (await json("/api/v1/clients")).clients) {
      if (software !== "unknown") await table.getByRole("rowheader", { name: `${software} ${version}`.trim() }).waitFor();
    }
  },

  "explain says who would refuse: the client, sizegate, or nobody": async (open) => {
    const page = await open({ hash: `#/topics/${topic}`, mayFail: true });
    await page.getByRole("link", { name: "Check a record size" }).click();
    const outcome = page.locator(".outcome");
    assert.equal(await page.getByLabel("Topic", { exact: true }).inputValue(), topic);
    await page.getByLabel("Value size", { exact: true }).fill("70000");
    await page.getByRole("button", { name: "Explain" }).click();
    await outcome.getByText(/sizegate refuses it first/).waitFor();
    assert.match(await page.getByRole("row").filter({ hasText: "gate record" }).first().innerText(), /65,536/);
    await page.getByLabel("Value size", { exact: true }).fill("2 MiB");
    await page.getByLabel("Value size", { exact: true }).press("Enter");
    await outcome.getByText(/The client refuses it first/).waitFor();
    await page.getByLabel("Value size", { exact: true }).fill("100");
    await page.getByLabel("Value size", { exact: true }).press("Enter");
    await outcome.getByText(/No limit is exceeded/).waitFor();
    await page.getByLabel("Value size", { exact: true }).fill("many");
    await page.getByRole("button", { name: "Explain" }).click();
    await page.getByRole("alert").waitFor();
    assert.equal(await page.getByLabel("Value size", { exact: true }).getAttribute("aria-invalid"), "true");
    assert.equal(await page.evaluate(() => document.activeElement.id), "value_bytes");
    // A topic that offloads: the same record as a ticket.
    await page.getByLabel("Topic", { exact: true }).fill(loans);
    await page.getByLabel("Value size", { exact: true }).fill("100000");
    await page.getByLabel("Value size", { exact: true }).press("Enter");
    const sizes = page.getByRole("table", { name: "Sizes before and after offloading" });
    await sizes.waitFor();
    const [sent, ticket] = await sizes.getByRole("row").filter({ hasText: "value" }).getByRole("cell").allInnerTexts();
    assert.equal(sent, "100,000");
    assert.ok(Number(ticket.replaceAll(",", "")) < 1_000, ticket);
  },

  "everything can be reached with the keyboard alone": async (open) => {
    const page = await open();
    await page.keyboard.press("Tab");
    assert.equal(await focused(page), "Skip to content");
    await page.keyboard.press("Enter");
    assert.equal(await page.evaluate(() => document.activeElement.id), "view");
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.id), "q");
    await page.keyboard.type(topic);
    await page.keyboard.press("Tab");
    await page.keyboard.press("Tab");
    await page.keyboard.press("Tab");
    assert.equal(await focused(page), topic);
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { level: 1, name: topic }).waitFor();
    await settled(page);
    // Back to the sections, on to Explain, and a question, all by keys.
    await page.getByRole("link", { name: "Explain", exact: true }).focus();
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { level: 1, name: "Explain" }).waitFor();
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.id), "error");
    await page.keyboard.press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.id), "topic");
    await page.keyboard.type(topic);
    await page.keyboard.press("Escape");
    await page.keyboard.press("Tab");
    await page.keyboard.type("70000");
    await page.keyboard.press("Enter");
    await page.locator(".outcome").waitFor();
    const ring = await page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle);
    assert.notEqual(ring, "none", "the focus is visible");
  },

  "what is being typed and where the focus is outlive an update": async (open) => {
    const page = await open();
    const filter = page.getByLabel("Filter by name");
    await filter.pressSequentially(topic.slice(0, 4));
    const before = await page.locator("#updated").innerText();
    await page.getByRole("button", { name: "Pause updates" }).click();
    await page.waitForTimeout(1100);
    await page.getByRole("button", { name: "Resume updates" }).click();
    await filter.focus();
    await page.waitForFunction((text) => document.getElementById("updated").textContent !== text, before);
    assert.equal(await filter.inputValue(), topic.slice(0, 4));
    assert.equal(await page.evaluate(() => document.activeElement.id), "q");
  },

  "on a phone, each tab starts on the first screen, and the alerts are one tap away": async (open) => {
    const page = await open({ width: 375, height: 667 });
    const attention = page.getByRole("region", { name: "Needs attention" });
    const alerts = await attention.locator("> ul > li.over, > ul > li.near").count();
    assert.ok(alerts > 5, `${alerts} alerts`);
    for (const section of SECTIONS.slice(1)) {
      await page.locator(`#sections a[href="#/${section}"]`).click();
      await page.locator(`#sections a[href="#/${section}"][aria-current]`).waitFor();
      assert.equal(await attention.isVisible(), false, section);
      await settled(page);
      const { y } = await page.getByRole("heading", { level: 1 }).boundingBox();
      assert.ok(y > 0 && y < 667 / 2, `the heading of ${section} is at ${y}`);
    }
    await page.getByRole("link", { name: /^View \d+ alerts$/ }).click();
    await attention.waitFor();
    assert.equal(await page.getByRole("link", { name: /^View \d+ alerts$/ }).isVisible(), false);
  },

  "a refusal alert shows the latest size and the limit": async (open) => {
    const page = await open();
    const alert = page.locator(".groups > li").filter({ hasText: "library-import" });
    assert.match(await alert.innerText(), /\(latest: 177 KiB, limit 64 KiB\)/);
    assert.match(await page.locator(".groups > li").filter({ hasText: loans }).innerText(), /\(latest: invalid ticket\)/);
    const reloadWith = async (change) => {
      await page.route("**/api/v1/refusals?id=*", async (route) => {
        const { refusals } = await (await route.fetch()).json();
        await route.fulfill({ json: { refusals: change(refusals) } });
      });
      await page.reload();
      return alert.innerText();
    };
    assert.match(await reloadWith(([refusal]) => [{ ...refusal, size_bytes: 65_537, limit_bytes: 65_536, at_least: true }]),
      /\(latest: at least 65,537 B, limit 65,536 B\)/, "rounding must not hide the difference");
    assert.match(await reloadWith(() => []), /at the record gate, client library-import/, "the alert outlives the stored refusal");
  },

  "no word is split across lines, from phones to laptops": async (open) => {
    const page = await open();
    for (const view of VIEWS) {
      await go(page, view);
      for (const width of [375, 768, 1366]) {
        await page.setViewportSize({ width, height: 768 });
        await assertNoBrokenWords(page, `${view} at ${width}`);
        await assertNoSidewaysScroll(page, `${view} at ${width}`);
      }
    }
  },

  "every time of day is in the browser's time zone and names it": async (open) => {
    const page = await open({ timezoneId: "Asia/Kolkata" });
    for (const view of ["#/topics", "#/refusals", `#/topics/${topic}`]) {
      await go(page, view);
      const times = (await page.locator("body").innerText()).match(/\b\d\d:\d\d:\d\d\b.{0,9}/g);
      assert.ok(times.length > 1, view);
      for (const time of times) assert.match(time, /^\S+ GMT\+5:30$/, view);
    }
    const time = page.locator("time").first();
    const local = new Date(Date.parse(await time.getAttribute("datetime")) + 5.5 * 3_600_000);
    assert.ok((await time.innerText()).includes(local.toISOString().slice(11, 19)));
  },

  "the chart shows refused sizes beyond the limit": async (open) => {
    const page = await open({ hash: `#/topics/${topic}` });
    assert.equal(await page.locator(".choices [aria-current]").innerText(), "Records", "the gate that refused is charted first");
    assert.match(await page.locator(".legend").innerText(), /4 refused at the record gate: largest 181,0\d\d bytes/);
    const limit = await page.locator(".drawing .limit line").evaluate((line) => line.x1.baseVal.value);
    const starts = await page.locator(".column.refused").evaluateAll((bars) => bars.map((bar) => bar.x.baseVal.value));
    assert.deepEqual(starts.map((x) => x > limit), [true, true]);
    assert.deepEqual(await page.locator(".value.refused").allTextContents(), ["3", "1"]);
    assert.deepEqual((await page.locator("table.plain td:nth-child(3)").allTextContents()).slice(-2), ["3", "1"]);

    // Observed batches were forwarded, and must not be counted a second time.
    await go(page, "#/topics/invoices?of=record");
    await page.locator(".column.over").waitFor();
    assert.equal(await page.locator(".column.refused").count(), 0);

    await page.route("**/api/v1/topics?topic=*", async (route) => {
      const response = await (await route.fetch()).json();
      Object.assign(response.topics[0], { largest: {}, at_least_gates: [], unmeasured_records: 0 });
      await route.fulfill({ json: response });
    });
    await page.route("**/api/v1/sizes?*", async (route) => {
      const response = await (await route.fetch()).json();
      const buckets = response.sizes.record.buckets.map((bucket) => ({ ...bucket, count: 0 }));
      response.sizes.record = { count: 0, sum_bytes: 0, largest_bytes: 0, buckets };
      await route.fulfill({ json: response });
    });
    await go(page, `#/topics/${topic}`);
    assert.match(await page.locator(".legend").innerText(), /^0 forwarded\s+4 refused/);
    assert.equal(await page.locator(".column.refused").count(), 2, "a topic whose records were all refused has a chart too");
  },

  "backticks in the server's messages are shown as code, and their content stays text": async (open) => {
    const page = await open();
    const problem = { is_urgent: true, title: "Warning", text: "set `<b>bold</b>` or `none`", advice: "", items: [] };
    await page.route("**/api/v1/status?*", async (route) => {
      const response = await (await route.fetch()).json();
      await route.fulfill({ json: { ...response, replicas: [{ ...response.replicas[0], problems: [problem] }] } });
    });
    await page.reload();
    const warning = page.getByRole("listitem").filter({ hasText: "Warning:" });
    await warning.waitFor();
    assert.deepEqual(await warning.locator("code").allInnerTexts(), ["<b>bold</b>", "none"]);
    const assertNoBackticks = async (what) => assert.doesNotMatch(await page.locator("body").textContent(), /.{0,40}`.{0,40}/, what);
    for (const view of [...VIEWS, `#/topics/${member}`, `#/topics/${lingers}`]) {
      await go(page, view);
      await assertNoBackticks(view);
    }
    await go(page, "#/explain");
    for (const name of [topic, main, loans]) {
      await page.getByLabel("Topic", { exact: true }).fill(name);
      await page.getByLabel("Value size", { exact: true }).fill("3 MiB");
      await page.getByRole("button", { name: "Explain" }).click();
      await page.locator(".outcome").waitFor();
      await assertNoBackticks(`explain ${name}`);
    }
  },

  "it fits phones 360 and 320 pixels wide": async (open) => {
    const page = await open({ width: 360, height: 740 });
    for (const width of [360, 320]) {
      await page.setViewportSize({ width, height: 740 });
      for (const view of VIEWS) {
        await go(page, view);
        await assertNoSidewaysScroll(page, `${view} at ${width}`);
      }
    }
    assert.equal(await page.getByRole("table").count() > 0, true, "a table is one for screen readers there too");
  },

  "axe finds nothing in light and in dark, on wide screens and on phones": async (open) => {
    // What differs between them: colours in the dark, the layout of tables on a phone.
    for (const [scheme, width, only] of [["light", 1200], ["dark", 1200, ["color-contrast"]], ["light", 360]]) {
      const page = await open({ scheme, width });
      const paper = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
      const [red] = paper.match(/\d+/).map(Number);
      assert.equal(red < 128, scheme === "dark", paper);
      for (const view of VIEWS) {
        await go(page, view);
        await assertAccessible(page, `${view}, ${scheme}, ${width}`, only);
      }
      assert.deepEqual(await violations(page), []);
    }
  },

  "a sizegate that is gone is said to be gone, and what was shown stays": async (open) => {
    const page = await open({ mayFail: true });
    await page.context().route("**/api/**", (route) => route.abort());
    await page.getByRole("button", { name: "Pause updates" }).click();
    await page.getByRole("button", { name: "Resume updates" }).click();
    await page.getByText("sizegate cannot be reached").waitFor();
    assert.equal(await page.locator("#summary").innerText(), "Status unknown");
    assert.equal(await page.locator("#updated").innerText(), "Out of date");
    await row(page, topic).waitFor();
    await page.context().unroute("**/api/**");
    await page.getByRole("button", { name: "Pause updates" }).click();
    await page.getByRole("button", { name: "Resume updates" }).click();
    await page.getByText(/^Degraded/).waitFor();
  },

  "without scripts it says why it is degraded, and where to look": async (open) => {
    const page = await open({ script: false });
    assert.match(await page.getByRole("main").innerText(), /Degraded:\s+Consumers cannot move on\s+The configuration reload failed/);
    assert.equal(await page.locator("a[href='/api/v1/refusals']").count(), 1);
  },
});
