package image

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/internal/sys/outbound"
)

// programTimeout is how long a credential helper or provider may run. It is the kubelet's limit for providers.
const programTimeout = time.Minute

// hostLogins are the logins that the host has, in Docker's configuration and from credential providers. It is safe for concurrent use.
//
// No error of this type quotes a file or a program's output, because errors end up in logs, events and the status of pods.
type hostLogins struct {
	sources Sources
	address string // of containerd, whose proxies the programs get
	cache   providerCache
}

// loginAttempt calls a registry with one login. all lists the available logins, from which the login for a mirror is selected.
type loginAttempt func(login Credential, all []Credential) error

// tryLogins calls ask with each login until the registry accepts one: first the pod's secrets for the image, then the host's logins. If the
// pod has no secret, the last attempt is anonymous, so that an outdated host login does not block public images.
func (h *hostLogins) tryLogins(ctx context.Context, log *slog.Logger, image imageName, secrets []Credential, ask loginAttempt) error {
	var refusal error // of the pod's secrets, else of the host's logins
	for _, login := range loginsFor(secrets, image) {
		refusal = ask(login, secrets)
		if !isRefused(refusal) {
			return refusal
		}
	}
	hasSecret := refusal != nil
	found, problems := h.lookup(ctx, image)
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	note := ""
	for _, err := range problems {
		log.Warn("cannot get one of this host's registry logins", "image", image.record, "error", err)
		note += "; " + err.Error()
	}
	all, own := slices.Concat(secrets, found), loginsFor(found, image)
	for _, login := range own {
		err := ask(login, all)
		if !isRefused(err) && (!hasStatus(err) || isUnreachable(err)) { // a token server answers 400 to an expired identity token
			return withNote(err, note)
		}
		if !errdefs.IsNotFound(err) {
			log.Warn("the registry rejected one of this host's logins", "image", image.record, "registry", login.Registry)
			h.cache.evictLogin(login)
		}
		if !hasSecret {
			refusal = err
		}
	}
	if len(own) > 0 {
		note += "; this host's logins for " + image.registry + " were tried (`picketd check` lists them)"
	}
	if !hasSecret {
		err := ask(Credential{}, all)
		if !isRefused(err) {
			return withNote(err, note)
		}
		refusal = cmp.Or(refusal, err)
	}
	if len(problems) > 0 && len(own) == 0 && !hasSecret && isGone(refusal) {
		// Without the login, "not found" does not prove that the image is gone.
		return &pullError{refusal.Error() + note, docker.ErrInvalidAuthorization}
	}
	return withNote(refusal, note)
}

func loginsFor(all []Credential, image imageName) []Credential {
	return slices.DeleteFunc(matchingCredentials(all, image), func(c Credential) bool { return c == Credential{} })
}

// lookup returns the logins from Docker's configuration, helpers and providers. A source that fails does not hide the other sources.
func (h *hostLogins) lookup(ctx context.Context, image imageName) (found []Credential, problems []error) {
	config, problems := h.sources.readDockerConfig()
	hostEnv := outbound.Host{Containerd: h.address}.Environ()
	fromHelper, err := config.queryHelper(ctx, image.registry, hostEnv)
	if err != nil {
		problems = append(problems, err)
	}
	found = append(fromHelper, config.logins...)
	providers, errs := h.sources.readProviders()
	problems = append(problems, errs...)
	for _, p := range providers {
		if !p.matchesImage(image) {
			continue
		}
		p.hostEnv = hostEnv
		provided, err := h.cache.getOrFetch(ctx, p, image)
		if err != nil {
			problems = append(problems, err)
		}
		found = append(found, provided...)
	}
	return found, problems
}

// mostSpecificFirst sorts logins as the kubelet does: a path comes before its host, and a name before a pattern.
func mostSpecificFirst(logins []Credential) {
	slices.SortFunc(logins, func(a, b Credential) int { return strings.Compare(bareRegistry(b.Registry), bareRegistry(a.Registry)) })
}

// runProgram runs a credential helper or provider and returns its stdout, also on failure. It discards stderr, which may hold secrets.
func runProgram(ctx context.Context, path string, args, env []string, input []byte) ([]byte, error) {
	var output boundedBuffer
	err := program{path: path, args: args, env: env, input: input, timeout: programTimeout, stdout: &output}.run(ctx)
	if errors.Is(err, errTimedOut) {
		return nil, err
	}
	return output.data, err
}

// boundedBuffer stores at most maxSourceSize bytes.
type boundedBuffer struct{ data []byte }

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > maxSourceSize {
		return 0, errors.New("the program's output is too long")
	}
	b.data = append(b.data, p...)
	return len(p), nil
}
