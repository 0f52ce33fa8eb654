// The server's messages about the fleet. All tabs share one stream, in a worker: browsers allow six connections to a server.

import { withToken } from "./session.js";

// listen calls tell with each message, and with { lost } when the connection is lost. It connects again by itself. It returns a function that
// restarts: then the next message has the whole picture.
export function listen(tell) {
  let source;
  const connect = () => {
    source?.close();
    const mine = (source = new EventSource(withToken("data/live")));
    mine.onmessage = ({ data }) => tell(data);
    mine.onerror = async () => {
      // The server ends the stream now and then. Only a connection that does not come back is told of.
      setTimeout(() => mine === source && mine.readyState !== EventSource.OPEN && tell(JSON.stringify({ lost: "" })), 1000);
      if (mine.readyState !== EventSource.CLOSED) return; // it tries again by itself
      setTimeout(() => mine === source && connect(), 2000);
      const answer = await fetch(withToken("data/may")).catch(() => null); // an EventSource does not say why it was refused
      if (answer && !answer.ok && mine === source) tell(JSON.stringify({ lost: (await answer.text()).trim() }));
    };
  };
  connect();
  return connect;
}

// In the worker, each tab that comes gets the whole picture, with the others.
if (globalThis.SharedWorkerGlobalScope) {
  const tabs = new Set();
  let again;
  globalThis.onconnect = ({ ports: [tab] }) => {
    tabs.add(tab);
    tab.onmessage = () => tabs.delete(tab); // the one thing it says is that it closes
    if (again) again();
    else again = listen((message) => tabs.forEach((t) => t.postMessage(message)));
  };
}
