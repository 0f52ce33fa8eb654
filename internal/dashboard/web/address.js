// The part of the URL that selects a view.

/**
 * parseAddress splits a fragment such as #/host/host-01?group=zone.
 * @param {string} hash
 */
export function parseAddress(hash) {
  const [path, query] = hash.replace(/^#\/?/, "").split("?");
  return { parts: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(query) };
}

/**
 * decode keeps a part with an invalid escape, such as 50%, as it is. The server then explains why it is no name.
 * @param {string} part
 */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
