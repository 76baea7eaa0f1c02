// The Explain form keeps no stale field, and marks each mistake where it was made.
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
  "a pasted error starts a new question, and keeps only what was typed for it": async (open) => {
    const page = await open({ hash: `#/explain?topic=${watched}&value_bytes=200&client=sarama` });
    await answer(page).getByText("No limit is exceeded").waitFor();
    await field(page, "Principal").fill("alice");
    await paste(page, refusal.text);
    await submit(page);
    await answer(page).getByText("sizegate refuses it first").waitFor();
    const labels = ["Error message", "Topic", "Value size", "Client library", "Principal"];
    assert.deepEqual(await Promise.all(labels.map((label) => field(page, label).inputValue())), [refusal.text, "", "", "", "alice"]);
    assert.doesNotMatch(await text(answer(page)), /sarama/);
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
