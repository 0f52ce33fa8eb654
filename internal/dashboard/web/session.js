// The login of `picket dashboard`. The token is in the browser's storage, which belongs to one port. A cookie would also go to every other
// server on this machine. A dashboard that an agent serves has no token.

const storageKey = "token";

/** @returns {string | null} */
function findToken() {
  const inAddress = new URLSearchParams(location.search).get("token");
  if (!globalThis.document) return inAddress; // a worker has no storage, so its page passes the token

  const isLogin = location.pathname === "/enter"; // the server has verified the token
  if (isLogin) history.replaceState(null, "", `/${location.hash}`);

  try {
    if (isLogin && inAddress) localStorage.setItem(storageKey, inAddress);
    return localStorage.getItem(storageKey);
  } catch {
    return inAddress; // the user has blocked the storage, so the login lasts only for this page
  }
}

const token = findToken();

// Another tab has opened the link of a new run of the command.
addEventListener("storage", (event) => {
  if (event.key === storageKey) location.reload();
});

/**
 * withToken returns a relative URL with the login.
 * @param {string} url
 * @returns {string}
 */
export function withToken(url) {
  if (!token) return url;
  return `${url}${url.includes("?") ? "&" : "?"}${new URLSearchParams({ token })}`;
}
