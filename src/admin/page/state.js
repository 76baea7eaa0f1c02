// The process at a glance: one line, and what someone should look at. Screen readers are told of the latter as it
// changes, not of the former: it changes all the time.

import { el, link } from "./dom.js";
import { ago, count, number, size } from "./words.js";
import * as claims from "./claims.js";
import { stuck } from "./consumers.js";
import { failureAlerts, failuresOf } from "./failures.js";
import { fixes, misaligned } from "./families.js";
import { suspects } from "./lingering.js";
import { problemAlerts } from "./problems.js";
import { groupLine, now, seenNow } from "./recent.js";
import * as replicas from "./replicas.js";

/** Groups of refusals, and families' gaps, that are shown; the rest is a link away. */
const MOST = 5;

/** The routes that the state above every view comes from. */
export const STATE_ROUTES = ["status", "families", "lingering", "fetch", "refusals/recent", "claims"];

/**
 * Combines the last data of those routes.
 * @param {Map<string, import("./stale.js").Loaded>} loaded
 * @returns {object}
 */
export function stateOf(loaded) {
  const [status, families, lingering, fetched, recent, claims] = STATE_ROUTES.map((route) => loaded.get(route).data);
  const isStatusStale = Boolean(loaded.get("status").failure);
  return { status, isStatusStale, families, lingering: { ...lingering, ...fetched }, recent: recent?.groups ?? [], claims,
    failures: failuresOf(status), badges: {} };
}

/** The words for the values of `health`. */
const HEALTH = { ready: "Ready", degraded: "Degraded", not_ready: "Not ready" };

export function summary({ status, isStatusStale }) {
  if (isStatusStale) return el("strong", { class: "bad" }, "Status unknown");
  const { control_plane: plane } = status;
  // Of the replicas that answer: the others are named below.
  const all = (status.replicas ?? []).filter((replica) => replica.version);
  const sum = (field) => (all.length ? all.reduce((whole, replica) => whole + replica[field], 0) : status[field]);
  const facts = [
    replicas.areThere({ status }) ? `${number(all.length)} of ${count(status.replicas.length, "replica")}` : null,
    count(sum("connections"), "client connection"),
    `${count(plane.topics, "topic")} on ${count(plane.brokers, "broker")}`,
    plane.limits_age_seconds === null ? "limits not loaded yet" : `limits refreshed ${ago(plane.limits_age_seconds)}`,
    `${size(sum("held_bytes"))} of ${size(sum("memory_budget_bytes"))} memory budget in use`,
  ].filter(Boolean);
  return [
    el("strong", { class: status.health === "ready" ? "good" : "bad" }, HEALTH[status.health] ?? "Status unknown"),
    facts.map((fact) => [el("span", { class: "dot", "aria-hidden": "true" }, " · "), el("span", { class: "hidden" }, ", "), fact]),
  ];
}

/** List items: `over` is broken, `near` will be. */
export function attention(state) {
  const troubles = [...(state.status ? replicas.troubles(state) : []), ...claims.troubles(state), ...trafficTroubles(state)];
  return [
    ...failureAlerts(state.failures),
    ...problemAlerts(state.status?.replicas ?? []),
    // The key keeps an alert's open details and focus while other alerts come and go. It omits the counts, which change.
    ...troubles.map(([kind, title, ...rest]) =>
      el("li", { class: kind, "data-key": title.textContent.replace(/[\d,]+ |\b(is|are)\b|s\b/g, "") }, title, rest)),
  ];
}

/**
 * Returns the alerts on families, producers and consumers, and sets the tabs' badges.
 * @param {object} state
 * @returns {unknown[][]}
 */
function trafficTroubles(state) {
  const found = [];
  const add = (...trouble) => found.push(trouble);
  const groups = now(state.recent);
  if (groups.length) {
    const refused = groups.filter((group) => !group.is_observed && !group.is_diverted);
    state.badges.refusals = { kind: refused.length ? "over" : "near", text: number(groups.length), words: `${groups.length === 1 ? "group" : "groups"} in the last 10 minutes` };
  }
  const gaps = misaligned(state.families);
  if (gaps.length) {
    const lines = fixes(gaps.slice(0, MOST));
    state.badges.families = { kind: "near", text: number(gaps.length), words: "misaligned" };
    add("near", el("strong", {}, `${count(gaps.length, "family member is", "family members are")} too small for the main topic. `),
      link("families", {}, "Families"), lines && el("details", {}, el("summary", {}, "Show fixes"), lines));
  }
  const waiting = seenNow(suspects(state.lingering));
  if (waiting.length) {
    state.badges.lingering = { kind: "near", text: number(waiting.length), words: "suspected" };
    add("near", el("strong", {}, `${count(waiting.length, "producer")} may be delaying large records. `), link("lingering", {}, "Lingering"));
  }
  const held = seenNow(stuck(state.lingering));
  if (held.length) {
    state.badges.consumers = { kind: "over", text: number(held.length), words: "stuck" };
    add("over", el("strong", {}, `${count(held.length, "consumer is", "consumers are")} stuck on a large batch, or pausing. `), link("consumers", {}, "Consumers"));
  }
  return found;
}

/** Returns the refusal groups that get an alert of their own. */
export const refusalsOnDisplay = (state) => now(state.recent).slice(0, MOST);

/** What was refused in the last ten minutes, by topic, gate and client. It changes all the time: nobody is told aloud. */
export function refusedNow(state) {
  const groups = now(state.recent);
  if (!groups.length) return null;
  const diverted = groups.slice(MOST).reduce((sum, group) => sum + group.diverted_records, 0);
  const rest = diverted ? `. The others include ${count(diverted, "diverted record")} since each began.` : null;
  return el("ul", { class: "groups", "aria-live": "off" },
    refusalsOnDisplay(state).map((group) => groupLine(group, state.refusalsById.get(group.last_id))),
    groups.length > MOST ? el("li", {}, link("refusals", {}, `View all ${number(groups.length)} refusal groups`), rest) : null);
}
