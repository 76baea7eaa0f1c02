// The Explain tab qualifies its verdicts for a lower bound, and for a size that passes only alone.
//
// url= message= reject= divert= offload= observe=

import { OPTIONS, assert, run } from "./driver.mjs";

const { message, reject, divert, offload, observe } = OPTIONS;

async function explain(open, error, query) {
  const page = await open({ hash: `#/explain?client=librdkafka&${query}` });
  await page.getByLabel("Error message").fill(error);
  await page.getByRole("button", { name: "Explain" }).click();
  await page.getByRole("heading", { name: "Size checks" }).waitFor();
  return page.locator(".result").innerText();
}

await run({
  "each action keeps its verdict, for the lower bound only": async (open) => {
    for (const [topic, words] of [[divert, "diverts the record"], [offload, "with a ticket"], [observe, "forwards the record"]]) {
      const text = await explain(open, message.replaceAll(reject, topic), `topic=${topic}`);
      assert.match(text, new RegExp(`holds only for that bound\\. .*${words}`));
    }
  },

  "a small neighbour gets the answer for its refused batch": async (open) => {
    const text = await explain(open, message, "value_bytes=1000");
    assert.match(text, /The given size alone passes.* sizegate refuses it first/);
    assert.match(text, /Changes to make/);
    assert.doesNotMatch(text, /accepts the/);
  },

  "an error without sizes warns that the record may have failed with its batch": async (open) => {
    const text = await explain(open, "Broker: Message size too large", `topic=${reject}&value_bytes=1000`);
    assert.match(text, /also fails with a refused batch.* accepts the record/);
  },
});
