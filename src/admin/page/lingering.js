// Records that wait in their producer for nothing (KAFKA-21068).

import { senderLink } from "./clients.js";
import { el, link, prose, table } from "./dom.js";
import { none, whose } from "./replicas.js";
import { ago, count, number, size } from "./words.js";

export const label = "Lingering";
export const title = () => "Lingering";
export const asks = () => ({ lingering: "lingering" });

export const suspects = (seen) => seen?.lingering ?? [];

const seconds = (suspect) => `${Number(suspect.linger_seconds.toPrecision(2))} s`;

export const suspectLine = (suspect) =>
  [senderLink(suspect.client_id), ` (${suspect.software || "unknown library"}): a ${size(suspect.batch_bytes)} batch appears to have waited about ${seconds(suspect)} in the producer. `,
    el("span", { class: "quiet" }, prose(suspect.suggestion))];

export function body({ lingering }) {
  const unconfirmed = lingering?.unconfirmed ?? [];
  const heads = (delay, times) =>
    ["Topic", { label: "Client", kind: "third" }, { label: delay, kind: "num" }, { label: "Batch size", kind: "num" }, { label: "Largest", kind: "num" }, { label: times, kind: "num" }];
  const numbers = (seen) => [seconds(seen), size(seen.batch_bytes), size(seen.largest_bytes)];
  return [
    section("lingering", "Producers that delay large records", suspects(lingering),
      "No delay has been confirmed.", heads("Estimated delay", "Detected"), numbers, "suggestion"),
    section("unconfirmed", "Unconfirmed delays", unconfirmed,
      "No other producer appears to delay large records.", heads("Age on arrival", "Seen"), numbers, "suggestion"),
    el("section", { "aria-labelledby": "h-limitations" },
      el("h2", { id: "h-limitations" }, "Limitations"),
      el("p", { class: "facts" }, prose("Unconfirmed delays raise no counter or alert. sizegate cannot see a wait below 100 ms, one below 500 ms in sparse traffic, "
        + "or that of a compressed large record that small ones join. The producer’s own metric `record-queue-time-max` shows every wait."))),
  ];
}

/** What was seen of clients, a row for each, with the advice that goes with it. */
export function section(id, heading, all, words, heads, numbers, advice) {
  const rows = all.map((seen) => ({
    key: `${seen.topic} ${seen.partition ?? ""} ${seen.client_id} ${seen.software} ${seen.setting ?? ""} ${seen.replica ?? ""}`,
    cells: [
      link(`topics/${encodeURIComponent(seen.topic)}`, { class: "name" }, seen.topic, "partition" in seen ? `-${seen.partition}` : ""),
      [senderLink(seen.client_id), el("span", { class: "quiet block" }, seen.software || "unknown library", ` · ${seen.address}`), whose(seen)],
      ...numbers(seen),
      [`${count(seen.count, "time")}`, el("span", { class: "quiet block" }, ago((Date.now() - new Date(seen.last_at)) / 1000))],
    ],
  }));
  const texts = [...new Set(all.map((seen) => seen[advice]))];
  return el("section", { "aria-labelledby": `h-${id}` },
    el("h2", { id: `h-${id}` }, heading),
    rows.length
      ? [texts.map((text) => el("p", { class: "facts above" }, prose(text))), table(heading, heads, rows)]
      : none(words));
}
