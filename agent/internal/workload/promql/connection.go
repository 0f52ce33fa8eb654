package promql

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/prometheus/client_golang/api"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/config"
	"golang.org/x/oauth2"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/sys/outbound"
	"github.com/picketd/picket/internal/text/urltext"
)

const (
	// maxAnswer is the size of one answer, after decompression. Decoding needs up to twenty times as much memory.
	maxAnswer    = 1 << 20
	maxRedirects = 10
	minSecret    = 4 // a shorter value, such as the tenant 1, would be found in every text
	redacted     = "xxxxx"
)

var (
	errPartial    = errors.New("the answer is partial")
	errResultType = errors.New("the query must return an instant vector or a scalar")
	errTooLarge   = errors.New("the answer is larger than the limit of 1 MiB: aggregate the query, for example with min()")
)

// connection is an api.Client that limits the size of an answer, and keeps the text of a refusal.
type connection struct {
	api.Client
	http  *http.Client
	route outbound.Route
}

func (c Client) connect() (connection, error) {
	if c.URL == "" {
		return connection{}, fmt.Errorf("prometheus.url is not set in picketd.yaml on %s", c.Host)
	}
	settings := new(config.DefaultHTTPClientConfig)
	if c.HTTPConfig != "" {
		var err error
		settings, _, err = config.LoadHTTPConfigFile(c.HTTPConfig)
		if err != nil { // a YAML error can quote a password
			return connection{}, fmt.Errorf("prometheus.httpConfig on %s: %s cannot be read, or is not in the format of Prometheus' http_config", c.Host, c.HTTPConfig)
		}
	}
	if err := checkProxies(settings); err != nil {
		return connection{}, fmt.Errorf("prometheus.httpConfig on %s: proxy_url in %s %w", c.Host, c.HTTPConfig, err)
	}
	route := c.setProxy(&settings.ProxyConfig, c.URL)
	if token := settings.OAuth2; token != nil {
		c.setProxy(&token.ProxyConfig, token.TokenURL)
	}
	httpClient, err := config.NewClientFromConfig(*settings, "picketd", config.WithDialContextFunc(c.Dial), config.WithNewTLSConfigFunc(newTLSConfig))
	if err != nil {
		return connection{}, fmt.Errorf("prometheus.httpConfig on %s: %s", c.Host, clean(err.Error()))
	}
	httpClient.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		if !settings.FollowRedirects || next.Method != via[0].Method || len(via) >= maxRedirects { // another method loses the query
			return http.ErrUseLastResponse
		}
		return nil
	}
	client, err := api.NewClient(api.Config{Address: c.URL, Client: httpClient})
	if err != nil {
		return connection{}, fmt.Errorf("prometheus.url on %s: %s", c.Host, clean(err.Error()))
	}
	return connection{client, httpClient, route}, nil
}

// checkProxies refuses a proxy_url in which the parser has taken a part of the login for the proxy's address.
func checkProxies(settings *config.HTTPClientConfig) error {
	proxies := []*url.URL{settings.ProxyURL.URL}
	if settings.OAuth2 != nil {
		proxies = append(proxies, settings.OAuth2.ProxyURL.URL)
	}

	for _, proxy := range proxies {
		if proxy == nil || proxy.String() == "" {
			continue
		}
		if _, err := urltext.ParseProxy(proxy.String()); err != nil {
			return err
		}
	}
	return nil
}

// setProxy gives settings without a proxy the host's route to a server.
func (c Client) setProxy(settings *config.ProxyConfig, server string) outbound.Route {
	address, err := url.Parse(server)
	hasProxy := settings.ProxyURL.URL != nil || settings.ProxyFromEnvironment
	if err != nil || hasProxy { // the request reports an invalid URL
		return outbound.Route{}
	}
	c.Outbound.Dial = c.Dial
	route := c.Outbound.Route(address)
	settings.ProxyURL.URL = route.Proxy
	return route
}

// newTLSConfig trusts the system's present CAs, unless the settings have a CA.
func newTLSConfig(ctx context.Context, settings *config.TLSConfig, options ...config.TLSConfigOption) (*tls.Config, error) {
	own, err := config.NewTLSConfigWithContext(ctx, settings, options...)
	if err != nil || own.RootCAs != nil {
		return own, err
	}
	return outbound.WithSystemCAs(own), nil
}

// Do implements api.Client. It returns the response with an error too, so that the caller repeats a refused POST as a GET.
func (c connection) Do(ctx context.Context, request *http.Request) (*http.Response, []byte, error) {
	askForPresentData(request)
	response, err := c.http.Do(request.WithContext(ctx))
	if err != nil {
		return nil, nil, c.route.Annotate(transportError(err))
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer+1))
	if err != nil {
		return nil, nil, err
	}
	var answer struct {
		Status, Error string
		IsPartial     bool // VictoriaMetrics sends no warning
	}
	_ = json.Unmarshal(body, &answer) // anything else has no status
	switch location, noLocation := response.Location(); {
	case noLocation == nil && response.StatusCode/100 == 3:
		err = fmt.Errorf("the server redirects to %s: set prometheus.url to the address of Prometheus itself, or give credentials in prometheus.httpConfig", location)
	case len(body) > maxAnswer && response.StatusCode == http.StatusOK:
		err = errTooLarge
	case answer.IsPartial:
		err = errPartial
	case answer.Status == "success":
	case answer.Error != "" && response.StatusCode == http.StatusBadRequest,
		strings.Contains(answer.Error, "unparsed data"): // VictoriaMetrics may have the same status for all errors
		err = &v1.Error{Type: v1.ErrBadData, Msg: redact(answer.Error, response.Request)}
	case answer.Error != "":
		err = fmt.Errorf("%s: %s", response.Status, redact(answer.Error, response.Request))
	case response.StatusCode == http.StatusOK:
		err = fmt.Errorf("the answer is not from Prometheus' API: %s", redact(string(body), response.Request))
	default:
		err = fmt.Errorf("%s: %s", response.Status, redact(string(body), response.Request))
	}
	return response, body, err
}

// askForPresentData turns off the delays, caches and partial answers of other servers than Prometheus. Each server ignores what it does not know.
func askForPresentData(request *http.Request) {
	query := request.URL.Query()
	query.Set("latency_offset", "1ms")     // VictoriaMetrics would answer for 30 seconds ago, under the present timestamp
	query.Set("nocache", "1")              // it would also move the rounds of a range, and reuse them without the samples that arrived later
	query.Set("partial_response", "false") // an old query frontend of Thanos would drop the warning of a partial answer
	request.URL.RawQuery = query.Encode()
	request.Header.Set("Cache-Control", "no-store") // the query frontends of Thanos and Mimir would reuse rounds too
}

// transportError returns an error of http.Client without the request's URL. An error of the token server loses its URL and its body too,
// because both can have credentials.
func transportError(err error) error {
	const token = "cannot get a token from oauth2.token_url in prometheus.httpConfig: "
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		return errors.New(token + refusal.Response.Status + " " + refusal.ErrorCode)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	switch inner, ok := errors.AsType[*url.Error](err); {
	case !ok:
		return err
	case inner.Op == "parse":
		return errors.New(token + "the URL is invalid")
	default:
		return fmt.Errorf("%s%w", token, inner.Err)
	}
}

// redact removes the request's credentials from a text of the server. Any header that prometheus.httpConfig adds may be one.
func redact(text string, request *http.Request) string {
	var secrets []string
	for name, values := range request.Header {
		if !slices.Contains([]string{"Cache-Control", "Content-Type", "User-Agent"}, name) {
			for _, value := range values {
				secrets = append(secrets, value[strings.LastIndexByte(value, ' ')+1:]) // without a scheme such as Bearer
			}
		}
	}
	_, password, _ := request.BasicAuth()
	for _, secret := range append(secrets, password) {
		if len(secret) >= minSecret {
			text = strings.ReplaceAll(text, secret, redacted)
		}
	}
	return text
}

func (c Client) describe(err error) string {
	if refusal, ok := errors.AsType[*v1.Error](err); ok && refusal.Type == v1.ErrBadData {
		return clean("the query is invalid: " + refusal.Msg)
	}
	if errors.Is(err, errResultType) {
		return err.Error()
	}
	return clean(fmt.Sprintf("%s cannot query %s: %v", c.Host, c.URL, err))
}

// urlPattern matches a URL. Its groups are what remains without the user, the query and the fragment.
var urlPattern = regexp.MustCompile(`(\w://)(?:[^\s"/]*@)?([^\s"?#]*)(?:[?#][^\s"]*[^\s":])?`)

// clean makes a foreign text safe for every viewer: one short line of printable characters, whose URLs have no credentials.
func clean(text string) string {
	words := strings.FieldsFunc(urlPattern.ReplaceAllString(text, "$1$2"), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return nodes.Shorten(strings.ToValidUTF8(strings.Join(words, " "), "?"))
}
