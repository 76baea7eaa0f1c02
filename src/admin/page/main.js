// The page: which view is shown, what it asks for, and the state of the process above it.
//
// Invariant: a view's fields and content follow from the address, so that it can be reloaded or sent to a colleague.

import { address, arrive, place, replaceAddress, restorePosition, savePosition } from "./address.js";
import { get, getRefusals } from "./ask.js";
import { alertLink, el, link, show } from "./dom.js";
import { fill } from "./fields.js";
import { now } from "./recent.js";
import { keepCardInPlace } from "./steady.js";
import { staleLines, updated } from "./stale.js";
import { STATE_ROUTES, attention, refusalsOnDisplay, refusedNow, stateOf, summary } from "./state.js";
import { clock, count } from "./words.js";
import * as topics from "./topics.js";
import * as topic from "./topic.js";
import * as refusals from "./refusals.js";
import * as refusal from "./refusal.js";
import * as families from "./families.js";
import * as clients from "./clients.js";
import * as consumers from "./consumers.js";
import * as lingering from "./lingering.js";
import * as claims from "./claims.js";
import * as replicas from "./replicas.js";
import * as explain from "./explain.js";

const SECTIONS = { topics, refusals, families, clients, consumers, lingering, claims, replicas, explain };
/** What is shown of one thing, and the section that it belongs to. */
const VIEWS = { ...SECTIONS, refusal };
const WITHIN = { refusal: "refusals" };
const EVERY_MS = 10_000;

const $ = (id) => document.getElementById(id);
const main = $("view");

/** What is shown now: `{ view, section, name, params, toolbar, region, data }`. */
let current = null;
let isPaused = false;
let timer = 0;
let asked = 0;
/** The last response of each route that the current view or the state needs. */
let loaded = new Map();
/** The most recent state. It keeps the badges in place while another tab loads. */
let lastState = { badges: {} };
let alertCount = 0;

/** The ways in which a toolbar changes the address. */
const NAVIGATION = {
  /** Replaces the view's choices without a new entry in the history. */
  choose(choices) {
    replaceAddress(`#/${address(current.section, choices)}`);
    current.params = place().params;
    paint();
  },
  /** Opens the view with these choices, so that Back returns to the previous ones. */
  submit(choices) {
    const hash = `#/${address(current.section, choices)}`;
    if (hash === location.hash) history.replaceState(null, "");
    else history.pushState(null, "", hash);
    open(true);
  },
};

/** Shows the view that the address names. The reader returns to an earlier position, or is taken to what is new. */
async function open(isSubmitted) {
  const position = arrive();
  const named = place();
  const to = Object.hasOwn(VIEWS, named.section) ? named : { ...named, section: "topics", name: "" };
  const before = current?.section === to.section && current.name === to.name ? current.params : null;
  if (before) current.params = to.params;
  else enter(to);
  const { view, toolbar, region, params } = current;
  if (toolbar) fill(toolbar, params);
  paint();
  const loading = before ? null : refresh();
  const target = await view.follow?.({ params, before, region, isSubmitted });
  await loading;
  if (current.params !== params) return;
  if (position) {
    restorePosition(position);
  } else if (target) {
    target.focus({ preventScroll: true });
    target.scrollIntoView();
  }
  savePosition();
}

/** Replaces the view with another, which has no data yet. */
function enter(to) {
  const isFirst = current === null;
  const view = to.section === "topics" && to.name ? topic : VIEWS[to.section];
  const title = view.title(to.name);
  const heading = el("h1", { tabindex: "-1" }, title);
  const region = el("div", { class: "region", "aria-busy": "true" }, el("p", { class: "quiet" }, "Loading…"));
  current = { ...to, view, toolbar: view.toolbar?.(NAVIGATION), region, data: null };
  main.replaceChildren(...[view.trail?.(to.name), heading, current.toolbar, region].filter(Boolean));
  document.title = `${title} · sizegate`;
  sections(lastState);
  placeAttention();
  if (!isFirst) {
    heading.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
}

/** Sections that have nothing to show are left out, but for the one that is shown. */
function sections(state) {
  const shown = WITHIN[current.section] ?? current.section;
  const isThere = (name) => name === shown || (SECTIONS[name].areThere?.(state) ?? true);
  const item = (name) => {
    const badge = state.badges[name];
    return el("li", {}, link(name, { "aria-current": shown === name ? "page" : null },
      SECTIONS[name].label,
      badge ? [" ", el("span", { class: `badge ${badge.kind}` }, badge.text, el("span", { class: "hidden" }, ` ${badge.words}`))] : null));
  };
  show($("sections"), el("ul", {}, Object.keys(SECTIONS).filter(isThere).map(item)));
}

async function refresh() {
  clearTimeout(timer);
  const mine = ++asked;
  const asks = current.view.asks?.(current.name) ?? {};
  const routes = new Set([...STATE_ROUTES, ...Object.values(asks)]);
  const responses = updated(loaded, await Promise.all([...routes].map(async (route) => [route, await get(route)])));
  const state = stateOf(responses);
  state.refusalsById = await getRefusals(refusalsOnDisplay(state).map((group) => group.last_id));
  // A later refresh is under way, possibly for another view.
  if (mine !== asked) return;
  loaded = responses;
  current.data = { ...Object.fromEntries(Object.entries(asks).map(([key, route]) => [key, loaded.get(route).data])), state };
  keepCardInPlace(() => {
    paintState(state);
    paint();
  });
  if (!isPaused) timer = setTimeout(refresh, EVERY_MS);
}

function paintState(state) {
  const { status } = state;
  show($("mode"), status?.mode === "observe" ? "observing" : status ? "enforcing" : "");
  $("mode").dataset.mode = status?.mode ?? "";
  replicas.tellWhose(state);
  clients.noteRefusedClients(state);
  show($("instance"), status?.instance ?? "", (status?.replicas?.length ?? 0) > 1 ? ` and ${status.replicas.length - 1} more` : "");
  show($("summary"), summary(state));
  const [items, refused] = [attention(state), refusedNow(state)];
  alertCount = items.length + now(state.recent).length;
  const isUrgent = items.some((item) => item.className === "over") || state.badges.refusals?.kind === "over";
  show($("attention-link"), alertLink({ class: isUrgent ? "overtext" : "neartext" }, `View ${count(alertCount, "alert")}`));
  placeAttention();
  // What is broken, what was refused, what will be a matter of time.
  const list = (kind) => el("ul", { "data-key": kind }, items.filter((item) => item.className === kind));
  show($("attention"), items.length || refused ? [el("h2", {}, "Needs attention"), list("over"), refused, list("near")] : []);
  const stale = staleLines(loaded);
  show($("stale"), stale);
  show($("updated"), [...loaded.values()].some(({ failure }) => failure) ? "Out of date" : `${stale.length ? "Incomplete at" : "Updated"} ${clock(Date.now())}`);
  $("pause").hidden = false;
  lastState = state;
  sections(state);
}

/** Shows the alerts on the first tab only. Other views get a one-line link, so that their content starts on screen. */
function placeAttention() {
  const isHome = current.view === topics;
  $("attention").hidden = alertCount === 0 || !isHome;
  $("attention-link").hidden = alertCount === 0 || isHome;
}

function paint() {
  const { view, region, data, name, params } = current;
  if (!data) return;
  region.setAttribute("aria-busy", "false");
  show(region, Object.values(data).includes(undefined)
    ? el("p", { class: "empty" }, "The data could not be loaded.")
    : view.body(data, { name, params, width: region.clientWidth }));
}

$("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  $("pause").textContent = isPaused ? "Resume updates" : "Pause updates";
  $("pause").classList.toggle("paused", isPaused);
  if (isPaused) clearTimeout(timer);
  else refresh();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  // The address says which view is shown; it must not become "#view".
  event.preventDefault();
  main.focus();
});
document.addEventListener("visibilitychange", () => {
  clearTimeout(timer);
  if (!document.hidden && !isPaused) refresh();
});
addEventListener("hashchange", () => open(false));
main.addEventListener("click", (event) => {
  // The browser reports no change for a link to the current address.
  if (event.target.closest("a")?.hash !== location.hash || !place().params.has("at")) return;
  event.preventDefault();
  history.replaceState(null, "");
  open(false);
});
main.addEventListener("repaint", paint);
let width = innerWidth;
addEventListener("resize", () => {
  if (innerWidth !== width && current) paint();
  width = innerWidth;
});

open(false);
