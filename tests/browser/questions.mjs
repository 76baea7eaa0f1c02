// The Explain tab answers the question in the form and the address, and no other.
//
// url= kcat= bootstrap= strict= logs= side= watched=

import { OPTIONS, assert, assertAccessible, assertNoSidewaysScroll, back, go, run } from "./driver.mjs";
import { answer, field, submit } from "./form.mjs";
import { api, produce, text, untilFocusedOnScreen } from "./traffic.mjs";

const { strict, logs, side, watched } = OPTIONS;
const verdict = (page, words) => answer(page).locator(".outcome").filter({ hasText: words });

async function assertRejected(page, label, words) {
  await page.getByRole("alert").filter({ hasText: words }).waitFor();
  await untilFocusedOnScreen(field(page, label));
  assert.equal(await field(page, label).getAttribute("aria-invalid"), "true");
  assert.equal(await page.locator("[aria-invalid]").count(), 1);
  assert.equal(await page.locator(".outcome").count(), 0);
}

await run({
  "a size that the command refuses gets its reason, and no verdict": async (open) => {
    const page = await open({ hash: `#/explain?topic=${strict}`, mayFail: true });
    for (const [value, words] of [["200.000", /^Value size: not a size .* must be a whole number/], ["1m", /did you mean 1MiB or 1MB\?$/],
      ["1,5 MiB", /write decimals with a point/], ["-1", /not a size/], ["3GiB", /^Value size exceeds /]]) {
      await submit(page, { "Value size": value });
      await assertRejected(page, "Value size", words);
    }
    for (const records of ["1.5", "1KiB", "5000000000"]) {
      await submit(page, { "Value size": "200", "Records in the batch": records });
      await assertRejected(page, "Records in the batch", "Records in the batch: not a whole number of at most 4,294,967,295.");
    }
    await submit(page, { "Records in the batch": "0" });
    await assertRejected(page, "Records in the batch", "Records in the batch must be at least 1.");
    await assertAccessible(page, "a wrong field");
    await submit(page, { "Records in the batch": "", Topic: "" });
    await assertRejected(page, "Topic", "Topic must not be empty.");
    await submit(page, { Topic: "no-such-topic" });
    await assertRejected(page, "Topic", "The cluster has no topic no-such-topic.");
    await submit(page, { "Error message": "hello" });
    await assertRejected(page, "Error message", /^The text has no known size error/);
  },

  "the verdict repeats the size, and only a plain acceptance is green": async (open) => {
    const page = await open({ hash: `#/explain?topic=${strict}` });
    assert.equal(await verdict(page, "No sizes were entered").getAttribute("class"), "outcome ");
    for (const [value, bytes] of [["200", "200"], ["60,000", "60,000"], ["1.5 KiB", "1,536"], ["50_000", "50,000"], ["2kB", "2,000"]]) {
      await submit(page, { "Value size": value });
      assert.equal(await verdict(page, `accepts the record (value ${bytes} bytes)`).getAttribute("class"), "outcome fine");
    }
    await submit(page, { Topic: watched, "Value size": "100000" });
    assert.equal(await verdict(page, "forwards the record").getAttribute("class"), "outcome near");
  },

  "Back, another link and a reload each show their own answer": async (open) => {
    const page = await open({ hash: "#/explain" });
    await submit(page, { Topic: strict, "Value size": "70000" });
    await verdict(page, "sizegate refuses it first").waitFor();
    await submit(page, { Topic: watched, "Value size": "300" });
    await verdict(page, `${watched} accepts`).waitFor();
    await back(page);
    await verdict(page, "sizegate refuses it first").waitFor();
    assert.deepEqual([await field(page, "Topic").inputValue(), await field(page, "Value size").inputValue()], [strict, "70000"]);
    await page.reload();
    await verdict(page, "sizegate refuses it first").waitFor();
    await go(page, `#/explain?topic=${logs}&key_bytes=7`);
    await verdict(page, `${logs} accepts the record (key 7 bytes)`).waitFor();
    assert.equal(await field(page, "Value size").inputValue(), "");
    await page.getByRole("link", { name: "Explain", exact: true }).click();
    await page.locator(".outcome").waitFor({ state: "detached" });
    assert.equal(await field(page, "Topic").inputValue(), "");
  },

  "an answer is hidden while the form holds another question": async (open) => {
    const page = await open({ hash: `#/explain?topic=${strict}&value_bytes=200` });
    await verdict(page, "accepts").waitFor();
    await field(page, "Value size").fill("200000");
    await page.getByText("The form has changed.").waitFor();
    assert.equal(await page.locator(".outcome").isVisible(), false);
    await field(page, "Value size").fill("200");
    await verdict(page, "accepts").waitFor();
  },

  "a slow earlier answer does not replace a later one": async (open) => {
    const page = await open({ hash: "#/explain" });
    let hold;
    const held = new Promise((resolve) => { hold = resolve; });
    await page.route("**/api/v1/explain?*", (route) => hold(route), { times: 1 });
    await submit(page, { Topic: strict, "Value size": "200" });
    const slow = await held;
    await page.getByText("Checking…").waitFor();
    await submit(page, { "Value size": "70000" });
    await verdict(page, "sizegate refuses it first").waitFor();
    await Promise.all([page.waitForEvent("requestfinished", (request) => request === slow.request()), slow.continue()]);
    await page.evaluate(() => fetch("/livez"));
    assert.doesNotMatch(await text(answer(page)), /accepts the record/);
  },

  "the answer comes into view and gets the focus": async (open) => {
    for (const [width, height] of [[1280, 800], [375, 667]]) {
      const page = await open({ hash: "#/explain", width, height });
      await submit(page, { Topic: strict, "Value size": "70000" });
      await untilFocusedOnScreen(answer(page));
      const { y } = await verdict(page, "refuses").boundingBox();
      assert.ok(y < height / 2, `the verdict is at ${y}`);
      await assertNoSidewaysScroll(page, `the answer at ${width}`);
      await assertAccessible(page, `the answer at ${width}`);
    }
  },

  "the library, the client ID and idempotence decide whether a record is diverted": async (open) => {
    assert.ok(await produce(logs, [200_000]));
    assert.ok(!await produce(logs, [200_000], "rdkafka", "enable.idempotence=true"));
    const page = await open({ hash: "#/explain" });
    await submit(page, { Topic: logs, "Value size": "200000" });
    assert.doesNotMatch(await text(verdict(page, "assumed to be idempotent, as java is by default")), /--/);
    for (const [library, idempotence, clientId, words] of [
      ["librdkafka", "", "", `written to ${side}`],
      ["librdkafka", "true", "", "the producer is idempotent"],
      ["java", "false", "checkout-7d9f", `written to ${side}`],
      ["", "", "rdkafka", `written to ${side}`],
    ]) {
      await field(page, "Client library").selectOption(library);
      await field(page, "Idempotence").selectOption(idempotence);
      await submit(page, { "Client ID": clientId });
      await verdict(page, words).waitFor();
    }
  },

  "a known client's library is used, and the verdict for another names the deciding fields": async (open) => {
    assert.ok(await produce(logs, [200_000], "shipper"));
    const page = await open({ hash: `#/explain?topic=${logs}&value_bytes=200000&client_id=shipper` });
    assert.match(await text(verdict(page, `written to ${side}`)), /This answer is for librdkafka/);
    await submit(page, { "Client ID": "stranger" });
    await verdict(page, "sizegate diverts the record instead: give its client library or its idempotence").waitFor();
  },

  "a refusal's card opens the form with its own facts": async (open) => {
    assert.ok(!await produce(strict, [200_000], "checkout"));
    const [refusal] = (await api(`refusals?topic=${strict}`)).refusals;
    const page = await open({ hash: `#/refusal/${refusal.id}` });
    await page.getByRole("link", { name: `Explain refusal ${refusal.id}` }).click();
    await untilFocusedOnScreen(answer(page));
    const labels = ["Error message", "Topic", "Client library", "Client ID", "Software"];
    assert.deepEqual(await Promise.all(labels.map((label) => field(page, label).inputValue())),
      [refusal.text, strict, "librdkafka", "checkout", refusal.software]);
    assert.match(await text(answer(page)), /^sizegate refused the record: it is 200,011 bytes.* sizegate refuses it first.* Changes to make/);
    await page.reload();
    await verdict(page, "sizegate refuses it first").waitFor();
  },

  "a refusal that is cut inside its size is not accepted": async (open) => {
    assert.ok(!await produce(strict, [300_000]));
    const [refusal] = (await api(`refusals?topic=${strict}`)).refusals;
    const page = await open({ hash: "#/explain" });
    await submit(page, { "Error message": refusal.text.replace(/(size_bytes=300).*/, "$1") });
    await verdict(page, "sizegate refuses it first").waitFor();
    assert.match(await text(answer(page)), /^sizegate refused the record: it is 300,011 bytes\. The message is cut off/);
  },

  "Quarkus's topic, a batch's largest record and a size with separators are read": async (open) => {
    const page = await open({ hash: "#/explain" });
    await submit(page, { "Error message": `SRMSG18206: Unable to write to Kafka from channel archive (topic: ${strict}): RecordTooLargeException: `
      + "The message is 2000088 bytes when serialized which is larger than 1048576, which is the value of the max.request.size configuration." });
    await verdict(page, "Rule “strict”").waitFor();
    await submit(page, { "Error message": `sizegate refused ${side}-0: [gate=batch size_bytes=2000000 limit_bytes=1048588 source=topic topic=${side} `
      + "partition=0 batch_bytes=2000000 uncompressed_bytes=2000000 codec=none records=100 largest_bytes=30011 notes=total id=0a1b2c]" });
    await verdict(page, "the largest has 30,011 bytes").waitFor();
    await submit(page, { "Error message": "", Topic: side, "Value size": "1,000 KB" });
    await verdict(page, "value 1,000,000 bytes").waitFor();
  },

  "a cut network gets a plain message, and the next attempt an answer": async (open) => {
    const page = await open({ hash: "#/explain", mayFail: true });
    await page.context().setOffline(true);
    await submit(page, { Topic: strict, "Value size": "200" });
    assert.equal(await text(page.locator(".outcome")), "sizegate cannot be reached; check your network connection.");
    await page.context().setOffline(false);
    await submit(page);
    await verdict(page, "accepts").waitFor();
  },
});
