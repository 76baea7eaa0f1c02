// Requests to the server that this page came from.

const TIMEOUT_S = 15;

/** A request that failed. Its message can be shown to the reader. */
export class Failure extends Error {
  /**
   * @param {string} message
   * @param {string} [field] The field of the request that the server blames.
   */
  constructor(message, field) {
    super(message);
    this.field = field;
  }
}

/**
 * @param {string} path
 * @param {RequestInit} [options]
 * @returns {Promise<any>} The response's JSON, or a `Failure`.
 */
async function request(path, options) {
  const signal = AbortSignal.timeout(TIMEOUT_S * 1000);
  // Not relative to the page: its address may contain the admin token, and fetch() rejects such URLs.
  const response = await fetch(new URL(path, location.origin), { signal, cache: "no-store", ...options }).catch(() => null);
  const json = await response?.json().catch(() => null);
  if (response?.ok && json) return json;
  if (json?.error) return new Failure(json.error, json.field);
  if (signal.aborted) return new Failure(`sizegate did not answer within ${TIMEOUT_S} seconds`);
  if (!response) return new Failure("sizegate cannot be reached; check your network connection");
  return new Failure(`the server sent an unexpected response (HTTP ${response.status})`);
}

/**
 * Reads a route below `/api/v1/`, for all replicas together.
 * @param {string} route
 * @returns {Promise<any>} The response's JSON, or a `Failure`.
 */
export const get = (route) => request(`/api/v1/${route}${route.includes("?") ? "&" : "?"}peers=1`);

/**
 * @param {string} route
 * @param {unknown} body
 * @returns {Promise<any>} The response's JSON, or a `Failure`.
 */
export const post = (route, body) =>
  request(`/api/v1/${route}`, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

/**
 * The refusals that are on display, by id. A refusal never changes, so each is fetched once.
 * @type {Map<string, { id: string }>}
 */
let refusalsById = new Map();

/**
 * Returns the refusals with these ids, by id, except for those that cannot be loaded.
 * @param {string[]} ids
 * @returns {Promise<Map<string, { id: string }>>}
 */
export async function getRefusals(ids) {
  const found = await Promise.all(ids.map(async (id) => refusalsById.get(id) ?? (await get(`refusals?id=${encodeURIComponent(id)}`)).refusals?.[0]));
  refusalsById = new Map(found.filter(Boolean).map((refusal) => [refusal.id, refusal]));
  return refusalsById;
}
