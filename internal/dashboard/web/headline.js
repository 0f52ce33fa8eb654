// The heading of the overview.

import { age } from "./time.js";
import { count } from "./words.js";

/** @typedef {{rollout: {state: string}, cells: string}} DaemonSetRow */
/** @typedef {{ok: boolean, problems: unknown[], hasStops?: boolean}} Summary */

/**
 * unfinished has the states of a rollout that has hosts left and is no problem, with the words for one and for several rollouts.
 * @type {Record<string, [string, string]>}
 */
const unfinished = {
  Held: ["awaits promotion", "await promotion"],
  Paused: ["is paused", "are paused"],
  WaitingForDelete: ["waits for the deletion of pods", "wait for the deletion of pods"],
  WaitingForWindow: ["waits for its window", "wait for their windows"],
  Progressing: ["in progress", "in progress"],
};

/**
 * headline returns the class and the text of the heading. Like picket status, it does not say "Nothing is wrong" during a rollout.
 * @param {{old: Date | null, sum: Summary, sets: DaemonSetRow[]}} fleet
 */
export function headline({ old, sum, sets }) {
  if (old) return ["old", ["Not connected for ", age(old.toISOString())]];
  if (!sum.ok) return ["wrong", count(sum.problems.length, "problem")];
  if (sets.some((s) => s.cells.includes(" "))) return ["", "Loading…"];

  const rollouts = describeRollouts(sets);
  if (rollouts) return ["busy", rollouts];
  if (sum.hasStops) return ["busy", "Daemons are stopped on some hosts"];
  return ["well", "Nothing is wrong"];
}

/**
 * describeRollouts returns a text such as "1 rollout awaits promotion, 2 rollouts in progress", or "".
 * @param {DaemonSetRow[]} sets
 */
function describeRollouts(sets) {
  const states = sets.map(stateOf);
  const parts = [];
  for (const [state, [one, several]] of Object.entries(unfinished)) {
    const n = states.filter((s) => s === state).length;
    if (n > 0) parts.push(`${count(n, "rollout")} ${n === 1 ? one : several}`);
  }
  return parts.join(", ");
}

/**
 * stateOf counts a finished rollout as in progress while one of its pods starts or stops.
 * @param {DaemonSetRow} set
 */
function stateOf({ rollout, cells }) {
  if (rollout.state in unfinished) return rollout.state;
  return cells.includes("u") ? "Progressing" : rollout.state;
}
