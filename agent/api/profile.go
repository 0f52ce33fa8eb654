package api

import (
	"net/http"
	"net/http/pprof"
	"strings"
)

// pathProfiles serves pprof. It exposes the agent's memory and costs CPU time, so only the unix socket serves it. Admins get three profiles
// below pathNodes.
const pathProfiles = "/debug/pprof/"

var profiles = func() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc(pathProfiles, pprof.Index)
	mux.HandleFunc(pathProfiles+"cmdline", pprof.Cmdline)
	mux.HandleFunc(pathProfiles+"profile", pprof.Profile)
	mux.HandleFunc(pathProfiles+"symbol", pprof.Symbol)
	mux.HandleFunc(pathProfiles+"trace", pprof.Trace)
	return mux
}()

// isProfileRequest reports whether a request is for a profile and came through the unix socket.
func (c *call) isProfileRequest() bool {
	return c.user.socket && strings.HasPrefix(c.URL.Path, pathProfiles)
}
