// The clients that have sent a topic's largest records.

import { senderLink } from "./clients.js";
import { el, table } from "./dom.js";
import { none, whose } from "./replicas.js";
import { clock, number } from "./words.js";

/**
 * A row of `senders` in `/api/v1/sizes`.
 * @typedef {object} Sender
 * @property {string} client_id
 * @property {string | null} principal
 * @property {string} software
 * @property {string | null} address
 * @property {number} size_bytes
 * @property {boolean} at_least
 * @property {string} at
 * @property {string} [replica]
 */

/**
 * @param {Sender} sender
 * @returns {{ key: string, cells: unknown[] }}
 */
const row = (sender) => ({
  key: JSON.stringify([sender.replica, sender.principal, sender.client_id]),
  cells: [
    [el("span", { class: "name" }, senderLink(sender.client_id)), whose(sender)],
    sender.principal === null ? el("span", { class: "quiet" }, "none") : el("bdi", {}, sender.principal),
    sender.software ? el("bdi", {}, sender.software) : el("span", { class: "quiet" }, "unknown"),
    sender.address ?? el("span", { class: "quiet" }, "unknown"),
    `${sender.at_least ? "at least " : ""}${number(sender.size_bytes)}`,
    el("time", { datetime: sender.at }, clock(sender.at)),
  ],
});

/**
 * Returns the section of a topic's page.
 * @param {Sender[]} senders
 * @returns {Element}
 */
export const sendersSection = (senders) => el("section", { "aria-labelledby": "h-senders" },
  el("h2", { id: "h-senders" }, "Senders of large records"),
  senders.length
    ? table("Senders of large records", ["Client ID", "Principal", "Client library", "Address", { label: "Largest record (bytes)", kind: "num" }, { label: "Sent at", kind: "num" }], senders.map(row))
    : none("No record of 16 KiB or more was seen in the last 24 hours."),
  el("p", { class: "quiet block" }, "Each replica lists up to five clients from the last 24 hours. Sampling misses some senders, because sizegate does not open every batch."));
