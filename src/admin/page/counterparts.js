// Says where a topic's large records go, and whose records a side topic or a fallback topic receives.

import { copyable } from "./copy.js";
import { el, link, topicLink } from "./dom.js";
import { count, number, size } from "./words.js";

/**
 * The fields of a row from `/api/v1/topics` that relate it to other topics.
 * @typedef {object} Topic
 * @property {string} topic
 * @property {string} action
 * @property {number} [diverted_records]
 * @property {number | null} [offload_above_bytes]
 * @property {string | null} [fallback_topic]
 * @property {string[] | null} [side_topics]
 * @property {string[] | null} [fallback_topic_of]
 * @property {{ topic: string, diverted_records: number }[]} [side_topic_of]
 */

/** The number of topics that a sentence names. */
const MAX_NAMED = 10;

/**
 * @param {string[]} names
 * @param {number} [most]
 * @returns {unknown[]}
 */
const links = (names, most = MAX_NAMED) => [
  names.slice(0, most).map((name, i) => [i ? ", " : "", topicLink(name)]),
  names.length > most ? ` and ${number(names.length - most)} more` : null,
];

/**
 * Returns whether sizegate itself writes to a topic. Those writes are not counted as produce traffic.
 * @param {Topic} topic
 * @returns {boolean}
 */
export const isOwnTopic = (topic) => Boolean(topic.side_topic_of?.length || topic.fallback_topic_of?.length);

/**
 * Returns a few words on such a topic for its row in the list.
 * @param {Topic} topic
 * @returns {Element | null}
 */
export function role({ side_topic_of: origins = [], fallback_topic_of: offloading }) {
  const [kind, names] = origins.length ? ["side", origins.map(({ topic }) => topic)] : ["fallback", offloading ?? []];
  return names.length ? el("span", { class: "quiet block" }, `${kind} topic of `, links(names, 1)) : null;
}

/**
 * @param {unknown[]} words
 * @returns {Element}
 */
const paragraph = (...words) => el("p", { class: "facts" }, words);

/**
 * Describes a side topic or a fallback topic.
 * @param {Topic} topic
 * @returns {unknown[]}
 */
export function sources({ side_topic_of: origins = [], fallback_topic_of: offloading }) {
  const diverted = origins.reduce((sum, origin) => sum + origin.diverted_records, 0);
  return [
    origins.length ? paragraph("This is the side topic of ", links(origins.map(({ topic }) => topic)),
      `. sizegate writes oversized records here, and has diverted ${count(diverted, "record")} since startup.`) : null,
    offloading?.length ? paragraph("This is the fallback topic of ", links(offloading), ". sizegate writes a record here if its offloaded value is lost.") : null,
  ];
}

/**
 * Says where a topic's large records go.
 * @param {Topic} topic
 * @param {string} commandArguments The arguments that point a command at the proxy's configuration.
 * @returns {unknown[]}
 */
export function destinations(topic, commandArguments) {
  const { side_topics: sides, diverted_records: diverted, fallback_topic: fallback, offload_above_bytes: threshold } = topic;
  const go = topic.action === "observe" ? "would go" : "go";
  return [
    sides?.length ? paragraph(`Oversized records ${go} to the side topic `, links(sides), ".") : null,
    diverted ? [
      paragraph(`sizegate has diverted ${count(diverted, "record")} since startup, which consumers of this topic miss until a redrive. To list or redrive them, run:`),
      [`list ${topic.topic}`, `redrive ${topic.topic} --exceed-rule --apply`].map((words) => copyable(`sizegate divert ${words} ${commandArguments}`.trim())),
    ] : null,
    fallback ? paragraph(threshold ? `Values above ${size(threshold)}` : "Some clients’ large values", ` ${go} to the object store (`,
      link("claims", {}, "Claim check"), "), and Kafka stores a ticket instead. A record whose value is lost goes to the fallback topic ", links([fallback]), ".") : null,
  ];
}
