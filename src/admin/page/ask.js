// Questions to the server this page came from.

const PATIENCE_MS = 15_000;

/** The path is not there: a sizegate without that part. */
export class Missing extends Error {}

async function json(path, options) {
  // Not relative to the page: its address may contain the admin token, and fetch() rejects such URLs.
  const response = await fetch(new URL(path, location.origin), { signal: AbortSignal.timeout(PATIENCE_MS), cache: "no-store", ...options });
  if (response.status === 404) throw new Missing(path);
  const text = await response.text();
  if (!response.ok) throw new Error(sentence(text) ?? `${path} returned HTTP ${response.status}`);
  return JSON.parse(text);
}

function sentence(text) {
  try {
    return JSON.parse(text).error ?? null;
  } catch {
    return text.trim() || null;
  }
}

/** Of all replicas together, where there are any (`admin.peers`): the server asks them. */
const ofAll = (path) => `${path}${path.includes("?") ? "&" : "?"}peers=1`;

/** The response, or the error: a view decides what it can show without. */
const attempt = (path) => json(ofAll(path)).catch((error) => error);

const usable = (response) => (response instanceof Error ? null : response);

/** The refusals that the alerts on display refer to, by id. A refusal never changes, so each is fetched once. */
let refusalsById = new Map();

export const ask = {
  path: attempt,

  /** Returns the refusals with these ids, by id, except for those that the server no longer retains. */
  async refusals(ids) {
    const load = async (id) => refusalsById.get(id) ?? usable(await attempt(`/api/v1/refusals?id=${encodeURIComponent(id)}`))?.refusals[0];
    const found = await Promise.all(ids.map(load));
    refusalsById = new Map(found.filter(Boolean).map((refusal) => [refusal.id, refusal]));
    return refusalsById;
  },

  post: (path, body) => json(path, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
  }),

  /** What stands above every view. */
  async state() {
    const [status, families, lingering, fetched, recent, claims] = await Promise.all(
      ["status", "families", "lingering", "fetch", "refusals/recent", "claims"].map((path) => attempt(`/api/v1/${path}`)),
    );
    return {
      status: usable(status),
      families: usable(families),
      lingering: { ...usable(lingering), ...usable(fetched) },
      recent: usable(recent)?.groups ?? [],
      claims: usable(claims),
      failed: status instanceof Error ? status : null,
      badges: {},
    };
  },
};
