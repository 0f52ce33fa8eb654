package main

import (
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/prune"
)

// withEmptiedDirectory serves a fleet whose last file, with a DaemonSet and a Namespace, was removed from host-02.
func withEmptiedDirectory(o *api.Options) {
	web, shop := prune.Ref{Kind: "DaemonSet", Namespace: "default", Name: "web"}, prune.Ref{Kind: "Namespace", Name: "shop"}
	inventory := &prune.Inventory{Directory: "/m", Dropped: []prune.Dropped{{Ref: web, File: "/m/web.yaml"}, {Ref: shop, File: "/m/web.yaml"}}}
	o.Pruner = &apitest.Pruner{Input: prune.Input{
		Doors: []prune.Door{{Name: "host-02", Inventory: inventory}}, Stored: map[prune.Ref]prune.Stored{web: {}, shop: {}},
	}}
}
