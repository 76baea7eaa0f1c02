// Finds the client library that the page shows for a client ID, on any replica.

import { get } from "./ask.js";

/** @typedef {{ client_id: string | null, software: string | null }} Sighting */

/**
 * Returns the software, as `name/version`, that has used a client ID. Returns null if none is known, or if several libraries have.
 * @param {string} clientId
 * @param {string} topic
 * @returns {Promise<string | null>}
 */
export async function softwareOf(clientId, topic) {
  const routes = ["clients", `sizes?topic=${encodeURIComponent(topic)}`, "refusals/recent"];
  // A route that fails has no rows. The answer then says which library it assumes.
  const [{ clients = [] }, { senders = [] }, { groups = [] }] = await Promise.all(routes.map(get));
  /** @type {Sighting[]} */
  const sightings = [...senders, ...groups];
  for (const { software, version, client_ids: ids } of clients) {
    if (version && ids.includes(clientId)) sightings.push({ client_id: clientId, software: `${software}/${version}` });
  }
  const found = sightings.flatMap(({ client_id: id, software }) => (id === clientId && software ? [software] : []));
  const names = new Set(found.map((software) => software.split("/")[0]));
  return names.size === 1 ? found[0] ?? null : null;
}
