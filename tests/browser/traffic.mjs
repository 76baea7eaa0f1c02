// Lets a script produce through sizegate with kcat, and make the page refresh.
//
// kcat= bootstrap=

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";

import { OPTIONS } from "./driver.mjs";

/** Produces a value of each size, one per batch. Returns whether all were delivered. */
export function produce(topic, sizes, clientId = "rdkafka", ...settings) {
  const flags = [`client.id=${clientId}`, "batch.num.messages=1", ...settings].flatMap((setting) => ["-X", setting]);
  return new Promise((done) => {
    const kcat = execFile(OPTIONS.kcat, ["-b", OPTIONS.bootstrap, "-P", "-t", topic, "-p", "0", ...flags], (error) => done(!error));
    kcat.stdin.end(sizes.map((bytes) => `${randomBytes(bytes).toString("hex").slice(0, bytes)}\n`).join(""));
  });
}

/** Starts a refresh without moving the focus, as a return to the browser's tab does. */
export const refresh = (page) => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));

export const api = async (route) => (await fetch(`${OPTIONS.url}/api/v1/${route}`)).json();

export const text = async (locator) => (await locator.innerText()).replace(/\s+/g, " ").trim();

/** Waits until the element has the focus and starts within the screen. */
export async function untilFocusedOnScreen(locator) {
  await locator.and(locator.page().locator(":focus")).waitFor();
  await locator.page().waitForFunction(() => {
    const { top } = document.activeElement.getBoundingClientRect();
    return top >= 0 && top < innerHeight - 40;
  });
}
