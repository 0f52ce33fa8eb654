// Times. Pages show the distance from now, as kubectl does, and keep it up to date. The tooltip has the date and the local time.

import { h } from "./dom.js";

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
  at: (passed) => (passed < 0 ? forms.countdown(passed) : forms.ago(passed)),
  distance: (passed) => (passed < 0 ? `${duration(-passed)} from now` : forms.ago(passed)),
};

/**
 * @param {string} form a key of forms
 * @param {string} time
 */
const textOf = (form, time) => forms[form]((Date.now() - Date.parse(time)) / 1000);

/**
 * dateOf returns the date and the local time, such as 2027-01-15 08:02:00.
 * @param {string} time
 */
export function dateOf(time) {
  const date = new Date(time);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * minute * 1000);
  return local.toJSON()?.slice(0, 19).replace("T", " ") ?? time;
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
 * @param {(string | undefined)[]} [times] the values of fields, such as 2027-01-15T08:05:03Z
 */
export function withTimes(message, times = []) {
  if (!message) return null;
  const named = times.filter((time) => time && message.includes(time));
  if (named.length === 0) return [message];
  return message.split(new RegExp(`((?:\\bat )?(?:${named.join("|")}))`)).map((part, i) => {
    if (i % 2 === 0) return part;
    const time = part.replace(/^at /, "");
    return element(time === part ? "distance" : "at", time);
  });
}

/** updateTimes corrects all times on the page. */
export function updateTimes() {
  for (const e of document.querySelectorAll("time")) {
    const text = textOf(e.dataset.form ?? "at", e.dateTime);
    if (e.textContent !== text) e.textContent = text;
  }
}
