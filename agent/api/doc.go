// Package api serves a Kubernetes-compatible HTTP API for one host and, through it, for the whole fleet: discovery, OpenAPI, get, list,
// watch, tables, create, update, patch, server-side apply, delete, events, usage (metrics.k8s.io), logs, exec, attach and port-forward.
// Paths below /picket.io/v1/ and /apis/picket.io/v1/ are specific to picket, such as leave, admit, images, backups and the fleet level.
//
// Objects are read from the Cache, which the agent fills, and written through the agent (Backend). Nodes and pods of other hosts are cached
// as recipes, which build the object for each reader; pod recipes are cached only while clients read them (Supply, localPods). Requests for a
// remote pod are forwarded to its host, and changes of an object with fields from a newer release to a host that knows these fields.
//
// Callers present a client certificate, whose organization determines their role, or connect through the unix socket as admins.
// Options.PeerHandler serves other hosts' agents below /picket/v1/. docs/design/trust.md describes the permissions.
// Pods present a token on a listener of their own (podServer). Package rbac decides what they may do, and this host alone answers them.
//
// Server authenticates, authorizes and routes requests. objectReader serves reads and watches, objectWriter writes, and containerHandler
// logs and streams. hostClient forwards requests to other hosts; fleetEvents, fleetUsage and fleetImages use it to query all hosts.
//
// The table resources lists what is served, and defines routes, roles, selectors and printed columns: start there to add a resource.
// The table ownRoutes does the same for picket's own paths.
package api
