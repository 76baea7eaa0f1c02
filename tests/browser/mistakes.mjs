// The Explain form keeps what was entered, and marks each mistake where it was made.
//
// url= kcat= bootstrap= strict= watched=

import { OPTIONS, assert, assertAccessible, run } from "./driver.mjs";
import { answer, field, submit } from "./form.mjs";
import { api, produce, text } from "./traffic.mjs";

const { strict, watched } = OPTIONS;

/** Returns the text at a field that is marked as wrong. */
const markAt = (page, label) => text(field(page, label).and(page.locator("[aria-invalid]")).locator("+ .wrong"));

async function paste(page, words) {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.evaluate((copied) => navigator.clipboard.writeText(copied), words);
  await field(page, "Error message").press("ControlOrMeta+V");
}

assert.ok(!await produce(strict, [200_000], "checkout"));
const [refusal] = (await api(`refusals?topic=${strict}`)).refusals;

await run({
  "a paste erases nothing, neither a link's topic nor the answered message": async (open) => {
    const page = await open({ hash: `#/topics/${strict}` });
    await page.getByRole("link", { name: "Check a record size" }).click();
    await answer(page).getByText("No sizes were entered").waitFor();
    await paste(page, "Broker: Message size too large");
    await submit(page, { "Value size": "70000" });
    await answer(page).getByText("sizegate refuses it first").waitFor();
    await paste(page, "\nCaused by: a timeout");
    const labels = ["Error message", "Topic", "Value size"];
    assert.deepEqual(await Promise.all(labels.map((label) => field(page, label).inputValue())),
      ["Broker: Message size too large\nCaused by: a timeout", strict, "70000"]);
  },

  "a size that is left from another question is pointed out, and a rounded one is not": async (open) => {
    const page = await open({ hash: `#/explain?topic=${strict}&value_bytes=200` });
    await answer(page).getByText("No limit is exceeded").waitFor();
    await paste(page, refusal.text);
    await submit(page);
    assert.equal(await markAt(page, "Value size"), "The message is about a record of about 200,011 bytes, but the given sizes make one of 209.");
    await submit(page, { "Value size": "200KiB" });
    await answer(page).getByText("counts as 204,811 bytes").waitFor();
    assert.equal(await page.locator("[aria-invalid]").count(), 0);
  },

  "a size as sizegate writes it is read, and so is the first sentence of a refusal": async (open) => {
    const page = await open({ hash: "#/explain" });
    await submit(page, { Topic: strict, "Value size": "100,000 bytes" });
    await answer(page).getByText("counts as 100,011 bytes").waitFor();
    await submit(page, { Topic: "", "Value size": "", "Error message": refusal.text.slice(0, refusal.text.indexOf(". ") + 1) });
    await answer(page).getByText("counts as 200,011 bytes").waitFor();
    assert.doesNotMatch(await text(answer(page)), /does not give the size/);
  },

  "a field that contradicts the message is pointed out, in the form and in the answer": async (open) => {
    const page = await open({ hash: "#/explain" });
    await submit(page, { "Error message": refusal.text, Topic: watched });
    const words = `The message names the topic ${strict}, but this answer is for ${watched}.`;
    assert.equal(await markAt(page, "Topic"), words);
    await answer(page).getByText(words).waitFor();
    await assertAccessible(page, "a contradiction");
    await field(page, "Client library").selectOption("sarama");
    await submit(page, { Topic: strict, "Error message": "org.apache.kafka.common.errors.RecordTooLargeException: The message is 2000088 bytes "
      + "when serialized which is larger than 1048576, which is the value of the max.request.size configuration." });
    assert.equal(await markAt(page, "Client library"), "The message comes from java, but this answer is for sarama.");
    assert.equal(await page.locator("[aria-invalid]").count(), 1);
  },

  "a compressed size alone is refused, as the command refuses it": async (open) => {
    const page = await open({ hash: "#/explain", mayFail: true });
    await submit(page, { Topic: strict, "Compressed batch size": "200,000" });
    assert.match(await markAt(page, "Compressed batch size"), /^Compressed batch size requires a record size/);
    assert.equal(await page.locator(".outcome").count(), 0);
  },

  "the software selects the library, and a count may have separators": async (open) => {
    const page = await open({ hash: "#/explain" });
    await submit(page, { Topic: watched, "Value size": "2MB", Software: "librdkafka/2.0.2" });
    assert.match(await text(answer(page).locator(".outcome")), /message\.max\.bytes/);
    await submit(page, { "Value size": "10", "Records in the batch": "1,000" });
    await answer(page).getByText("the batch of 1,000 records").waitFor();
  },

  "a log that is too long and an unknown topic are marked at their fields": async (open) => {
    const page = await open({ hash: "#/explain", mayFail: true });
    await paste(page, `${"a line of the log ".repeat(11)}\n`.repeat(1_000));
    await submit(page);
    assert.match(await markAt(page, "Error message"), /give only the error's own lines/);
    assert.equal(await page.locator(".outcome").count(), 0);
    await submit(page, { "Error message": "MESSAGE_TOO_LARGE", Topic: "no-such-topic" });
    assert.equal(await markAt(page, "Topic"), "The cluster has no topic no-such-topic.");
  },
});
