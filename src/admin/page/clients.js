// Who is connected: client libraries by their own name and version.

import { address } from "./address.js";
import { el, link, table } from "./dom.js";
import { none, whose } from "./replicas.js";
import { count, number } from "./words.js";

export const label = "Clients";
export const title = () => "Clients";
export const asks = () => ({ clients: "clients" });

export function body({ clients: { clients } }) {
  if (!clients.length) return none("No clients have connected since startup.");
  const open = clients.reduce((sum, client) => sum + client.connections, 0);
  const rows = clients.map((client) => ({
    key: `${client.software}/${client.version}`,
    cells: [
      [el("span", { class: "name" }, software(client.software)), client.version ? el("span", { class: "version" }, ` ${client.version}`) : null, whose(client)],
      number(client.connections),
      number(client.connections_total),
      client.client_ids.length
        ? el("ul", { class: "ids" }, client.client_ids.map((id) => el("li", { "data-key": id }, senderLink(id))), client.more_client_ids ? el("li", { class: "quiet" }, "and others") : null)
        : el("span", { class: "quiet" }, "none"),
    ],
  }));
  return [
    el("p", { role: "status", class: "quiet" }, `${count(open, "open connection")}, ${count(clients.length, "client library", "client libraries")} seen since startup`),
    table("Clients by client library and version",
      ["Client library", { label: "Open connections", kind: "num" }, { label: "Total since startup", kind: "num" }, { label: "Client IDs", kind: "grow" }], rows),
  ];
}

const software = (name) => ({ unknown: "Unknown (not reported; see KIP-511)", _other: "All others" })[name] ?? name;

/**
 * Renders a client ID as a link to that client's refusals.
 * @param {string} id
 * @returns {Element}
 */
export const clientLink = (id) => (id ? link(address("refusals", { client: id }), { class: "client" }, el("bdi", {}, id)) : el("bdi", {}, "(no client ID)"));

/** The IDs of the clients that the Refusals tab is known to list. */
let refusedIds = new Set();

/**
 * @param {{ recent: { client_id: string }[], failures: { client_id: string | null }[] }} state
 * @returns {void}
 */
export function noteRefusedClients({ recent, failures }) {
  refusedIds = new Set([...recent, ...failures].map((row) => row.client_id));
}

/**
 * Renders a client ID like `clientLink`, but as plain text if the link might lead to nothing.
 * @param {string} id
 * @returns {Element}
 */
export const senderLink = (id) => (!id || refusedIds.has(id) ? clientLink(id) : el("bdi", {}, id));
