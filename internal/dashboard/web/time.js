// Times. Pages show the distance from now, as kubectl does, and keep it up to date. The tooltip has the date and the local time.

import { h } from "./dom.js";

/** @typedef {{at?: string, isDeadline?: boolean}} Moment the value of a field that a message may name */

const [minute, hour, day] = [60, 3600, 86400];

/**
 * duration returns a text such as 45s, 5m3s, 25m, 3h5m or 9d. The steps are kubectl's, because the API formats some columns.
 * @param {number} seconds
 */
function duration(seconds) {
  const [s, m, hours, days] = [1, minute, hour, day].map((unit) => Math.floor(Math.max(0, seconds) / unit));
  /** @type {(n: number, unit: string) => string} */
  const rest = (n, unit) => (n > 0 ? `${n}${unit}` : "");
  if (m < 2) return `${s}s`;
  if (m < 10) return `${m}m${rest(s % 60, "s")}`;
  if (hours < 3) return `${m}m`;
  if (hours < 8) return `${hours}h${rest(m % 60, "m")}`;
  if (days < 2) return `${hours}h`;
  if (days < 8) return `${days}d${rest(hours % 24, "h")}`;
  return `${days}d`;
}

/**
 * forms has the ways to word a time, given the seconds that have passed since then.
 * @type {Record<string, (passed: number) => string>}
 */
const forms = {
  age: duration,
  ago: (passed) => `${duration(passed)} ago`,
  countdown: (passed) => (passed > -1 ? "now" : `in ${duration(-passed)}`),
  distance: (passed) => (passed > -1 ? "now" : `${duration(-passed)} from now`),
  lasting: (passed) => `for ${duration(passed)}`,
};

/**
 * @param {string} form a key of forms
 * @param {string} time
 */
const textOf = (form, time) => forms[form]((Date.now() - Date.parse(time)) / 1000);

/**
 * dateOf returns the date and the local time with its zone, such as 2027-01-15 08:02:00+01:00.
 * @param {string} time
 */
export function dateOf(time) {
  const date = new Date(time);
  if (Number.isNaN(date.getTime())) return time;

  const offset = -date.getTimezoneOffset() * minute * 1000;
  const local = new Date(date.getTime() + offset).toISOString().slice(0, 19).replace("T", " ");
  const zone = new Date(Math.abs(offset)).toISOString().slice(11, 16);
  return `${local}${offset < 0 ? "-" : "+"}${zone}`;
}

/**
 * @param {string} form a key of forms
 * @param {string} time
 */
const element = (form, time) => h("time", { datetime: time, title: dateOf(time), "data-form": form }, textOf(form, time));

/** @param {string} time */
export const age = (time) => element("age", time);
/** @param {string} time */
export const ago = (time) => element("ago", time);
/** @param {string} time */
export const countdown = (time) => element("countdown", time);

/**
 * withTimes shows the given times like all other times wherever a message names them. The rest of the message is not changed.
 * @param {string | undefined} message
 * @param {Moment[]} [times]
 */
export function withTimes(message, times = []) {
  if (!message) return null;
  const named = times.filter(({ at }) => at && message.includes(at));
  if (named.length === 0) return [message];

  const pattern = new RegExp(`((?:\\b(?:at|since) )?(?:${named.map(({ at }) => at).join("|")}))`);
  return message.split(pattern).map((part, i) => {
    if (i % 2 === 0) return part;

    const [time, preposition] = part.split(" ").reverse();
    const isDeadline = named.some((moment) => moment.at === time && moment.isDeadline);
    return element(formOf(preposition, isDeadline), time);
  });
}

/**
 * formOf returns the form that replaces a time and its preposition.
 * @param {string | undefined} preposition
 * @param {boolean} isDeadline
 */
function formOf(preposition, isDeadline) {
  if (preposition === "since") return "lasting";
  if (!isDeadline) return "ago";
  return preposition === "at" ? "countdown" : "distance";
}

/** updateTimes corrects all times on the page. */
export function updateTimes() {
  for (const e of document.querySelectorAll("time")) {
    const text = textOf(e.dataset.form ?? "ago", e.dateTime);
    if (e.textContent !== text) e.textContent = text;
  }
}
