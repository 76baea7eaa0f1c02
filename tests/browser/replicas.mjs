// The page of one of two sizegates that are shown together, and after the other one was killed. Phase `token`: both
// require the admin token. Phase `fallback`: one sizegate, whose fallback topic `topic` is missing.
//
// url= topic= phase= gone= id= token= file=

import { writeFileSync } from "node:fs";

import { OPTIONS, assert, assertAccessible, assertNoSidewaysScroll, go, run, settled } from "./driver.mjs";

const { topic, phase, gone, token } = OPTIONS;
const text = async (locator) => (await locator.innerText()).replace(/\s+/g, " ");
const attention = (page) => page.getByRole("region", { name: "Needs attention" });
const group = (page, client) => attention(page).getByRole("listitem").filter({ hasText: topic }).filter({ hasText: client });

const withToken = {
  "the token as the password opens the page, its peers and its form": async (open) => {
    const page = await open({ token, mayFail: true });
    assert.match(await text(page.locator("#summary")), /^Ready.*2 of 2 replicas/);
    await go(page, "#/explain?topic=no-such-topic");
    await page.getByText("The cluster has no topic no-such-topic.").waitFor();
  },

  "a wrong password shows only why it is wrong": async (open) => {
    const page = await open({ token: "wrong", wait: false, mayFail: true });
    assert.match(await text(page.locator("body")), /the token does not match/);
  },

  "the token can be part of the address": async (open) => {
    const page = await open({ token: "wrong", wait: false, mayFail: true });
    await page.goto(OPTIONS.url.replace("://", `://anyone:${encodeURIComponent(token)}@`));
    await settled(page);
    assert.match(await text(page.locator("#summary")), /^Ready/);
    await go(page, "#/explain");
    await page.getByLabel("Topic", { exact: true }).fill("no-such-topic");
    await page.getByRole("button", { name: "Explain" }).click();
    await page.getByText("The cluster has no topic no-such-topic.").waitFor();
  },

  "an open page keeps its data and names the token once that has been replaced": async (open) => {
    const page = await open({ token, mayFail: true });
    writeFileSync(OPTIONS.file, [...token].reverse().join(""));
    try {
      assert.match(await text(page.locator("#stale p").filter({ hasText: "all data" })), /^Out of date: all data\..*the token does not match/);
      assert.equal(await text(page.locator("#summary")), "Status unknown");
      assert.match(await text(page.locator(".region")), /^[\d,]+ topics?/);
    } finally {
      writeFileSync(OPTIONS.file, token);
    }
  },
};

const withoutFallback = {
  "a missing fallback topic needs attention": async (open) => {
    const page = await open();
    await attention(page).getByText("A fallback topic is missing:").waitFor();
    assert.ok((await text(attention(page))).includes(topic));
  },
};

await run(phase === "fallback" ? withoutFallback : phase === "token" ? withToken : phase === "together" ? {
  "refusals of both are one group that says where, and what only one had says so": async (open) => {
    const page = await open();
    assert.match(await text(group(page, "client app")), /: 5 batches refused in the last 10 minutes at the record gate \(latest: .*, limit .*\), client app.* replicas .*:\d+, .*:\d+$/);
    assert.match(await text(group(page, "client job")), /: 1 batch refused .*\(latest: .*, limit .* replica [^ ,]+:\d+$/);
    assert.match(await text(page.locator("#instance")), /:\d+ and 1 more$/);
    assert.match(await text(page.locator("#summary")), /2 of 2 replicas/);
  },

  "warnings of this replica and of the other need attention": async (open) => {
    const page = await open();
    await page.route("**/api/v1/status?peers=1", async (route) => {
      const json = await (await route.fetch()).json();
      for (const [i, text] of ["the cluster id changed", "it changed there too"].entries()) {
        json.replicas[i].problems.push({ is_urgent: true, title: "Warning", text, advice: "", items: [] });
      }
      await route.fulfill({ json });
    });
    await page.reload();
    await attention(page).getByText("Warning: the cluster id changed").waitFor();
    await attention(page).getByText(/Warning: it changed there too\. replica /).waitFor();
  },

  "the replicas are listed, on a phone too": async (open) => {
    const page = await open({ hash: "#/replicas", width: 360 });
    const table = page.getByRole("table", { name: "Replicas" });
    assert.equal(await table.getByRole("row").count(), 3);
    assert.equal(await table.getByText("ready", { exact: true }).count(), 2);
    await assertNoSidewaysScroll(page, "replicas");
    await assertAccessible(page, "replicas");
  },

  "a refusal of the other replica has an address here": async (open) => {
    const page = await open();
    await group(page, "client job").getByRole("link").last().click();
    await page.getByRole("article").waitFor();
    assert.match(await text(page.getByRole("article")), /Client ID job .* replica .*:\d+/);
    assert.match(new URL(page.url()).hash, /^#\/refusal\/[0-9a-f]+$/);
  },
} : {
  "one that does not answer is named, and what is shown is of the rest": async (open) => {
    const page = await open();
    await attention(page).getByText(`Replica ${gone} is not responding:`).waitFor();
    assert.match(await text(group(page, "client app")), /: 2 batches refused/);
    assert.match(await text(page.locator("#summary")), /1 of 2 replicas/);
    await go(page, "#/replicas");
    const row = page.getByRole("table", { name: "Replicas" }).getByRole("row").filter({ hasText: gone });
    assert.match(await text(row), /not responding/);
  },

  "a link to one of its refusals says where that may be": async (open) => {
    const page = await open({ hash: `#/refusal/${OPTIONS.id}` });
    assert.equal(await text(page.locator(".region")),
      `This refusal may be on a replica that is not responding: ${gone}. The other replicas do not have it. Search the log for id=${OPTIONS.id}.`);
  },
});
