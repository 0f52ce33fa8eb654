package api

import (
	"net/http"
	"net/http/pprof"

	"github.com/picketd/picket/internal/protocol/route"
)

var profiles = func() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc(route.Profile.Path(""), pprof.Index)
	mux.HandleFunc(route.Profile.Path("cmdline"), pprof.Cmdline)
	mux.HandleFunc(route.Profile.Path("profile"), pprof.Profile)
	mux.HandleFunc(route.Profile.Path("symbol"), pprof.Symbol)
	mux.HandleFunc(route.Profile.Path("trace"), pprof.Trace)
	return mux
}()

func (s *Server) servePprof(w http.ResponseWriter, c *call) error {
	profiles.ServeHTTP(w, c.Request)
	return nil
}
