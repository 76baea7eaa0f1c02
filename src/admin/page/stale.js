// Keeps the last data of each route while its requests fail, and says which data is out of date.

import { Failure } from "./ask.js";
import { el, prose } from "./dom.js";
import { clock } from "./words.js";

/**
 * @typedef {object} Loaded
 * @property {any} [data] The last response, if there has been one.
 * @property {number} [at] The time of that response.
 * @property {Failure} [failure] The reason why the latest request failed, if it did.
 */

/** @typedef {{ instance: string, error?: string | null }} Replica */

/** @type {Record<string, string>} */
const NAMES = {
  "refusals/recent": "refusal counts and alerts",
  lingering: "lingering producers",
  fetch: "consumers",
  claims: "claim check",
  sizes: "size distribution",
};

/**
 * @param {string} route
 * @returns {string}
 */
function nameOf(route) {
  const path = route.replace(/\?.*/, "");
  return NAMES[path] ?? path;
}

/**
 * Returns the state of each route in `responses`. A route that has failed keeps its `earlier` data.
 * @param {Map<string, Loaded>} earlier
 * @param {[string, any][]} responses
 * @returns {Map<string, Loaded>}
 */
export const updated = (earlier, responses) => new Map(responses.map(([route, response]) =>
  [route, response instanceof Failure ? { ...earlier.get(route), failure: response } : { data: response, at: Date.now() }]));

/**
 * Returns a line for each cause of old or missing data.
 * @param {Map<string, Loaded>} loaded
 * @returns {Element[]}
 */
export function staleLines(loaded) {
  const failed = [...loaded].filter(([, { failure }]) => failure);
  const causes = Map.groupBy(failed, ([, { failure, at }]) => `${failure?.message} ${at === undefined}`);
  const lines = [...causes.values()].map((routes) => {
    const what = routes.length === loaded.size ? "all data" : routes.map(([route]) => nameOf(route)).join(", ");
    const oldest = Math.min(...routes.map(([, { at }]) => at ?? Infinity));
    const isKept = oldest !== Infinity;
    return el("p", {}, el("strong", {}, `${isKept ? "Out of date" : "Not loaded"}: ${what}. `),
      isKept ? `The page shows the state at ${clock(oldest)}. ` : null, "Cause: ", prose(routes[0]?.[1].failure?.message ?? ""), ".");
  });
  return [...lines, ...incompleteLines(loaded)];
}

/**
 * Returns a line on the replicas that fail altogether, and one for each other response that lacks a replica.
 * @param {Map<string, Loaded>} loaded
 * @returns {Element[]}
 */
function incompleteLines(loaded) {
  const reported = silentReplicas(loaded.get("status")?.data).map(({ instance }) => instance);
  const missing = el("p", {}, el("strong", {}, "Incomplete: all data. "), "Every count and list lacks the traffic of ", el("bdi", {}, reported.join(", ")), ".");
  const partial = [...loaded].flatMap(([route, { data }]) => silentReplicas(data)
    .filter(({ instance }) => !reported.includes(instance))
    .map(({ instance, error }) =>
      el("p", {}, el("strong", {}, `Incomplete: ${nameOf(route)}. `), "Replica ", el("bdi", {}, instance), " failed: ", prose(error ?? ""), ".")));
  return reported.length ? [missing, ...partial] : partial;
}

/**
 * Returns the replicas whose data a response lacks.
 * @param {{ replicas?: Replica[] } | undefined} response
 * @returns {Replica[]}
 */
export const silentReplicas = (response) => response?.replicas?.filter(({ error }) => error) ?? [];
