package outbound

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/picketd/picket/internal/sys/listener"
	"github.com/picketd/picket/internal/text/urltext"
)

// The variables with the proxies. Their names in lower case count too.
const (
	variableHTTP    = "HTTP_PROXY"
	variableHTTPS   = "HTTPS_PROXY"
	variableNoProxy = "NO_PROXY"
)

// self is the owner of the proxies in this process's environment.
const self = "picketd"

// Proxies are the host's HTTP proxies. A proxy with an invalid URL is refused: the requests that need it fail.
type Proxies struct {
	httpproxy.Config
	owner string // the program whose environment has the settings
}

// Proxies returns the proxies in picketd's environment or, if it sets none, in containerd's. Hosts that need a proxy usually set it there,
// because without picket containerd pulls the images.
func (h Host) Proxies() Proxies {
	own := httpproxy.FromEnvironment()
	if own.HTTPProxy+own.HTTPSProxy != "" || h.Containerd == "" {
		return Proxies{Config: *own, owner: self}
	}

	env := listener.Environment(h.Containerd)
	of := func(name string) string { return cmp.Or(env[name], env[strings.ToLower(name)]) }
	config := httpproxy.Config{HTTPProxy: of(variableHTTP), HTTPSProxy: of(variableHTTPS), NoProxy: of(variableNoProxy)}
	return Proxies{Config: config, owner: "containerd"}
}

// Describe returns the main proxy and its origin for a message, or "" if there is no proxy.
func (p Proxies) Describe() string {
	proxy := cmp.Or(p.HTTPSProxy, p.HTTPProxy)
	if proxy == "" {
		return ""
	}
	return fmt.Sprintf("the proxy %s from %s's environment", urltext.Mask(proxy), p.owner)
}

// Check returns an error if the URL of a proxy is invalid.
func (p Proxies) Check() error {
	_, httpsErr := p.parse(variableHTTPS, p.HTTPSProxy)
	_, httpErr := p.parse(variableHTTP, p.HTTPProxy)
	return cmp.Or(httpsErr, httpErr)
}

// ForRequest is the function for http.Transport.Proxy.
func (p Proxies) ForRequest(r *http.Request) (*url.URL, error) { return p.forServer(r.URL) }

// forServer returns the proxy for a server, or nil for a direct connection.
func (p Proxies) forServer(server *url.URL) (*url.URL, error) {
	switch {
	case p.isExempt(server):
		return nil, nil
	case server.Scheme == "https":
		return p.parse(variableHTTPS, p.HTTPSProxy)
	default:
		return p.parse(variableHTTP, p.HTTPProxy)
	}
}

// isExempt reports whether a server is on loopback or in NO_PROXY. Package httpproxy decides only that, because it would ignore or
// misread an invalid URL.
func (p Proxies) isExempt(server *url.URL) bool {
	const placeholder = "http://proxy"

	rules := httpproxy.Config{HTTPProxy: placeholder, HTTPSProxy: placeholder, NoProxy: p.NoProxy}
	proxy, _ := rules.ProxyFunc()(server) // it fails only in a CGI program
	return proxy == nil
}

// parse returns the URL in the value of a variable, or nil if the value is empty.
func (p Proxies) parse(variable, value string) (*url.URL, error) {
	if value == "" {
		return nil, nil
	}

	proxy, err := urltext.ParseProxy(value)
	if err != nil {
		return nil, fmt.Errorf("%s in %s's environment %w. Then restart %[2]s", variable, p.owner, err)
	}
	return proxy, nil
}

// environ returns the variables that give a child process of picketd these proxies. The variable of an invalid URL is empty, because the
// process could print the password in an error.
func (p Proxies) environ() (env []string) {
	set := func(variable, value string) {
		env = append(env, variable+"="+value, strings.ToLower(variable)+"="+value)
	}
	isInherited := p.owner == self

	for variable, value := range map[string]string{variableHTTP: p.HTTPProxy, variableHTTPS: p.HTTPSProxy} {
		proxy, err := p.parse(variable, value)
		switch {
		case err != nil:
			set(variable, "")
		case proxy != nil && !isInherited:
			set(variable, value)
		}
	}

	noProxy := strings.Trim(httpproxy.FromEnvironment().NoProxy+","+p.NoProxy, ",") // picketd's own entries still apply
	if noProxy != "" && !isInherited {
		set(variableNoProxy, noProxy)
	}
	return env
}
