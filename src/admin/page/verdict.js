// Qualifies the verdict of an answer about an error message. `src/cli/explain/verdict.rs` does the same for the command.

/**
 * The fields of a response of `/api/v1/explain` that decide its verdict.
 * @typedef {object} Answer
 * @property {boolean | null} passes
 * @property {string} verdict
 * @property {string} action
 * @property {{ outcome: string }[]} checks
 * @property {{ gate: string, limit_bytes: number | null }[]} limits
 * @property {Record<string, number>} record
 * @property {number | null} offloaded_records
 * @property {object[]} unseen
 */

const UNDECIDED = "sizegate cannot tell without the exact size whether the record fits. The message gives only a lower bound, which no known limit refuses.";
const ONLY_FOR_BOUND = "The message gives only a lower bound on the size, and this verdict holds only for that bound.";
export const PASSES_ALONE = "The given size alone passes, so this answer is for the refused batch.";
export const MAY_FAIL_WITH_BATCH = "A record also fails with a refused batch, and this verdict holds only for the given size alone.";

/**
 * Returns the answer with a sentence before its verdict.
 * @param {string} sentence
 * @param {Answer} answer
 * @returns {Answer}
 */
export const prefixed = (sentence, answer) => ({ ...answer, verdict: `${sentence} ${answer.verdict}` });

/**
 * Returns whether all limits are known, none is exceeded, and the batch is forwarded unchanged.
 * @param {Answer} answer
 * @returns {boolean}
 */
function isPlainAcceptance({ action, checks, limits, record, offloaded_records: offloaded, unseen }) {
  // The checks of a divided batch are those of one part.
  const isDivided = action === "divert" && limits.some((limit) => record[`${limit.gate}_bytes`] > (limit.limit_bytes ?? Infinity));
  return checks.every(({ outcome }) => ["passes", "needs memory"].includes(outcome)) && !unseen.length && !offloaded && !isDivided;
}

/**
 * Qualifies the answer for a lower bound, which can show that a record is refused, but not that it passes.
 * @param {Answer} answer
 * @returns {Answer}
 */
export function forBound(answer) {
  if (!answer.passes) return answer;
  return isPlainAcceptance(answer) ? { ...answer, verdict: UNDECIDED } : prefixed(ONLY_FOR_BOUND, answer);
}
