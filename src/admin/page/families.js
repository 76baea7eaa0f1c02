// Main topics with their retry and dead-letter topics, and where one of these could not take what the main one took.

import { el, prose, table, topicLink } from "./dom.js";
import { copyable } from "./copy.js";
import { count, number, size } from "./words.js";

export const label = "Families";
export const title = () => "Families";
export const asks = () => ({ families: "families" });

const list = (families) => families?.families ?? [];

/** Members that could not take what their main topic takes. */
export const misaligned = (families) =>
  list(families).flatMap((family) => family.members.filter((member) => member.aligned === false));

/** The family that a topic is the main topic or a member of; null if none. */
export function familyOf(families, topic) {
  const family = list(families).find(({ main, members }) => main === topic || members.some((member) => member.topic === topic));
  return family ? one(family) : null;
}

/** What closes the gaps of these members, a line for each gap. */
export function fixes(members) {
  const lines = members.flatMap((member) => member.gates.filter(({ fix }) => fix).map((gap) => fixLine(member, gap)));
  return lines.length ? el("ul", { class: "fixes" }, lines) : null;
}

const need = (gap) => (gap === 0 ? "has room for new records only" : `needs ${gap === null ? "" : `${number(gap)} `}more bytes`);

const fixLine = (member, { gate, holder, gap_bytes: gap, fix }) =>
  el("li", { "data-key": `${member.topic} ${gate} ${holder}` },
    topicLink(member.topic), ` ${need(gap)} ${holder === "writer" ? "in its producer" : `at the ${gate} gate`}: `, prose(fix.text),
    fix.command ? copyable(fix.command) : null);

export function body({ families }) {
  const all = list(families);
  if (!all.length) {
    return el("p", { class: "empty" }, "No families are configured, and no topic name matches a retry or dead-letter naming pattern.");
  }
  const gaps = misaligned(families).length;
  return [
    el("p", { role: "status", class: "quiet" }, `${count(all.length, "family", "families")}, ${gaps ? `${count(gaps, "member")} misaligned` : "all aligned"}`),
    el("p", { class: "facts" }, "A dead letter is the original record plus extra headers, so each retry and dead-letter topic needs a higher limit than its main topic."),
    all.map((family) => el("section", { "data-key": family.main }, el("h2", {}, topicLink(family.main)), one(family))),
  ];
}

function one(family) {
  const rows = family.members.map((member) => ({
    key: member.topic,
    cells: [
      [topicLink(member.topic), el("span", { class: "quiet block" }, `${member.kind.replace("_", "-")}, ${member.membership}`)],
      fit(member),
      el("ul", { class: "plain" }, member.gates.map((gap) => el("li", {},
        `${gap.holder === "writer" ? "producer’s max.request.size" : gap.gate}: ${number(gap.member_bytes)}`,
        gap.main_bytes === null ? el("span", { class: "quiet" }, " (the main topic has no limit)")
          : el("span", { class: gap.gap_bytes ? "neartext" : "quiet" }, ` (needs\u00a0${number(gap.main_bytes + gap.headroom_bytes)})`)))),
      member.warnings.length ? el("ul", { class: "plain" }, member.warnings.map((text) => el("li", {}, prose(text)))) : el("span", { class: "quiet" }, "none"),
    ],
  }));
  return [
    el("p", { class: "facts above" }, family.alignment === "enforce"
      ? "With alignment: enforce, sizegate lowers the main topic’s limits as needed to fit the configured members. "
        + "If sizegate only observes the main topic, it stores larger records too, and their dead letters can fail."
      : "Alignment is not enforced: sizegate reports gaps and leaves the main topic’s limits unchanged."),
    fixes(family.members),
    rows.length ? table(`Family of ${family.main}`, ["Member", "Alignment", { label: "Limits (bytes)", kind: "third" }, { label: "Warnings", kind: "third" }], rows) : null,
    family.absent.length ? el("p", { class: "neartext" }, `Configured topics that do not exist, or are hidden from sizegate: ${family.absent.join(", ")}`) : null,
  ];
}

function fit({ aligned, gap_bytes: gap }) {
  if (aligned === null) return el("span", { class: "quiet" }, "not known yet");
  if (aligned) return el("span", { class: "good" }, "aligned");
  return el("span", { class: "neartext" }, gap === null ? "too small" : `${number(gap)} bytes short (${size(gap)})`);
}
