package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	certutil "k8s.io/client-go/util/cert"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/login"
)

// startTokenHost starts a host that accepts every token.
func startTokenHost(t *testing.T) *apitest.Host {
	return startHost(t, func(o *api.Options) {
		o.UserToken = func(context.Context, string) (login.User, error) {
			return login.User{Name: "https://sso#u", Role: "admin", Expires: time.Now().Add(time.Hour)}, nil
		}
	})
}

// pluginKubeconfig returns a kubeconfig with three doors and a shell script as its credential plugin, and a function that counts its runs.
func pluginKubeconfig(t *testing.T, host *apitest.Host, script string) (flag string, runs func() int) {
	path := host.Kubeconfig(t, "u")
	config, err := clientcmd.LoadFromFile(path)
	if err != nil {
		t.Fatal(err)
	}
	doors := fmt.Appendf(nil, `{"servers": [%q, "https://127.0.0.1:1", "https://127.0.0.1:2"]}`, host.URL)
	config.Clusters["picket"].Extensions = map[string]apiruntime.Object{pki.ExtensionDoors: &apiruntime.Unknown{Raw: doors}}
	config.AuthInfos["u"].Exec = &clientcmdapi.ExecConfig{
		APIVersion: "client.authentication.k8s.io/v1", InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
		Command: "sh", Args: []string{"-c", `echo >>"$0.runs"; ` + script, path},
	}
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		t.Fatal(err)
	}
	return "--kubeconfig=" + path, func() int {
		text, _ := os.ReadFile(path + ".runs")
		return len(text)
	}
}

func printCredential(status string) string {
	return `printf %s '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": ` + status + `}'`
}

func TestLoginIsOutsideOfTimeouts(t *testing.T) {
	t.Parallel()
	host := startTokenHost(t)
	kubeconfig, runs := pluginKubeconfig(t, host, "sleep 11; "+printCredential(`{"token": "t"}`))
	out, err := process(t, host, "get", "nodes", kubeconfig, "--request-timeout=10s").CombinedOutput()
	if err != nil || runs() != 1 {
		t.Errorf("%v after %d logins: %s", err, runs(), out)
	}
}

func TestDeniedLoginIsNotRepeated(t *testing.T) {
	host := startTokenHost(t)
	for _, command := range []string{"get nodes", "get nodes --server=" + host.URL, "create configmap c --dry-run=client --validate=strict", "version"} {
		kubeconfig, runs := pluginKubeconfig(t, host, "exit 1")
		out, _ := process(t, host, append(strings.Fields(command), kubeconfig)...).CombinedOutput()
		if runs() > 1 || runs() == 1 && !strings.Contains(string(out), "cannot log in") {
			t.Errorf("%s: after %d logins: %s", command, runs(), out)
		}
	}
}

func TestPluginWithACertificate(t *testing.T) {
	host := startTokenHost(t)
	admin := host.Config(t, "ana", apitest.Admins)
	kubeconfig, _ := pluginKubeconfig(t, host, printCredential(fmt.Sprintf(`{"clientCertificateData": %q, "clientKeyData": %q}`, admin.CertData, admin.KeyData)))
	if out, err := process(t, host, kubeconfig, "exec", "web-x2z4k", "--", "echo", "hello").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestCutWatchFails(t *testing.T) {
	host := startHost(t)
	if out, err := process(t, host, "get", "pods", "--watch", "--request-timeout=3s").CombinedOutput(); err != nil {
		t.Errorf("a watch that ends at its timeout: %v: %s", err, out)
	}
	var errOut strings.Builder
	cmd := process(t, host, "get", "pods", "--watch")
	cmd.Stderr = &errOut
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.HasPrefix(lines.Text(), "late"); {
		host.Cache.Set(apitest.Pods, runningPod("late", "host-01"))
	}
	host.Stop(t)
	io.Copy(io.Discard, out)
	if err := cmd.Wait(); err == nil || !strings.Contains(errOut.String(), "the watch was cut") {
		t.Errorf("%v: %s", err, &errOut)
	}
}

func TestCredentialOfATokenCommand(t *testing.T) {
	host := startHost(t)
	printToken := func(expires time.Time) string {
		token, _ := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"exp": expires.Unix()}).SignedString([]byte("key"))
		return "echo " + token
	}
	for script, want := range map[string]string{
		printToken(time.Now().Add(time.Hour)):  `"expirationTimestamp"`,
		printToken(time.Now().Add(-time.Hour)): "a token that expired",
		"echo null":                            "has not printed an ID token",
		"echo no network >&2; exit 7":          "no network\nerror: the token command has failed: exit status 7",
	} {
		if out, _ := process(t, host, "pki", "credential", "--", "sh", "-c", script).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%s: got %s, want %s", script, out, want)
		}
	}
}

func TestFlagsOfPKIOIDC(t *testing.T) {
	host, dir := startHost(t), t.TempDir()
	mustPicket(t, "pki", "init", "--dir", dir+"/fleet", "--cluster", "prod")
	chain, key, err := certutil.GenerateSelfSignedCertKey("localhost", nil, nil)
	if err := errors.Join(err, os.WriteFile(dir+"/both.pem", append(chain, key...), 0o600), os.WriteFile(dir+"/key.pem", key, 0o600)); err != nil {
		t.Fatal(err)
	}
	const browser = "--issuer=https://sso.example.com --client-id=picket "
	for flags, want := range map[string]string{
		browser + "--issuer-ca-file=" + dir + "/both.pem": "--certificate-authority-data=" + base64.StdEncoding.EncodeToString(chain) + "\n",
		browser + "--issuer-ca-file=" + dir + "/key.pem":  "key.pem has no valid certificate",
		browser + "--client-secret=s":                     "--oidc-client-secret=s\n",
		browser + "--token-command=c":                     "pass either",
		"--token-file=f --client-secret=s":                "pass either",
	} {
		args := strings.Fields("pki oidc --server=door:9746 --dir=" + dir + "/fleet " + flags)
		if out, _ := process(t, host, args...).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%s: got %s, want %s", flags, out, want)
		}
	}
}
