// What large batches do to consumers: those that do not get past one, and batches larger than was asked for.

import { senderLink } from "./clients.js";
import { el, prose } from "./dom.js";
import { section } from "./lingering.js";
import { number, size } from "./words.js";

export const label = "Consumers";
export const title = () => "Consumers";
export const asks = () => ({ fetch: "fetch" });

export const stuck = (seen) => seen?.stuck ?? [];

export const stuckLine = (seen) =>
  [senderLink(seen.client_id), ` (${seen.software || "unknown library"}) fetched the same ${size(seen.batch_bytes)} batch ${number(seen.served)} times (partition ${seen.partition}, offset ${number(seen.offset)}). `,
    el("span", { class: "quiet" }, prose(seen.note))];

export function body({ fetch }) {
  return [
    section("stuck", "Consumers stuck on a large batch", stuck(fetch),
      "No consumer is repeatedly fetching the same large batch.",
      ["Topic", { label: "Client", kind: "third" }, { label: "Offset", kind: "num" }, { label: "Batch size", kind: "num" }, { label: "Fetched", kind: "num" }, { label: "Detected", kind: "num" }],
      (seen) => [number(seen.offset), size(seen.batch_bytes), `${number(seen.served)} times`], "note"),
    section("oversized", "Batches larger than the consumer’s fetch size", fetch?.oversized ?? [],
      "No consumer has received a batch larger than its fetch size.",
      ["Topic", { label: "Client", kind: "third" }, { label: "Fetch size", kind: "num" }, { label: "Batch size", kind: "num" }, { label: "Largest", kind: "num" }, { label: "Detected", kind: "num" }],
      (seen) => [[size(seen.setting_bytes), el("span", { class: "quiet block" }, seen.setting)], size(seen.batch_bytes), size(seen.largest_bytes)], "note"),
  ];
}
