// The words of the overview's filter. Words of one kind are alternatives, and words of different kinds must all match.

/** @typedef {{key: string, values: string[], excluded: string[]}} LabelTerm */

const labelWord = /^([^=!]+)(!?)==?(.*)$/;

/**
 * parseFilter splits a filter into terms for labels, one for each key, and parts of names.
 * @param {string} filter such as "zone=a rack!=r7 web host-04"
 */
export function parseFilter(filter) {
  /** @type {Map<string, LabelTerm>} */
  const terms = new Map();
  const parts = [];

  for (const word of filter.split(/[\s,]+/).filter(Boolean)) {
    const [, key, not, value] = labelWord.exec(word) ?? [];
    if (!key) {
      parts.push(word.toLowerCase());
      continue;
    }

    const term = terms.get(key) ?? { key, values: [], excluded: [] };
    if (not) term.excluded.push(value);
    else term.values.push(value);
    terms.set(key, term);
  }
  return { terms: [...terms.values()], parts };
}

/**
 * @param {LabelTerm} term
 * @param {string | undefined} value of a host's label
 */
export function matchesLabel({ values, excluded }, value) {
  if (value === undefined) return values.length === 0;

  const isWanted = values.length === 0 || values.includes(value);
  return isWanted && !excluded.includes(value);
}

/**
 * @param {string} name
 * @param {string[]} parts none matches every name
 */
export const matchesName = (name, parts) => parts.length === 0 || parts.some((part) => name.toLowerCase().includes(part));

/**
 * sortParts decides which parts select hosts, and which select DaemonSets. A part that is in no name counts as that of a host.
 * @param {string[]} parts
 * @param {string[]} hosts
 * @param {string[]} sets
 */
export function sortParts(parts, hosts, sets) {
  const ofSets = parts.filter((part) => sets.some((name) => matchesName(name, [part])));
  const ofHosts = parts.filter((part) => !ofSets.includes(part) || hosts.some((name) => matchesName(name, [part])));
  return { ofHosts, ofSets };
}
