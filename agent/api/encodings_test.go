package api_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

// A door forwards an update in every encoding that it accepts itself, both to a pod's host and to a newer host.
func TestForwardedUpdateInEveryEncoding(t *testing.T) {
	f := startFleet(t, func(o *api.Options) {
		o.Newer = func(_ context.Context, gr schema.GroupResource, _, _ string) (*api.Newer, error) {
			if gr != apitest.ConfigMaps || o.NodeName == "host-02" {
				return nil, nil
			}
			return &api.Newer{Hosts: []string{"host-02"}, Refusal: errors.New("not forwarded")}, nil
		}
	})
	door, owner := f.Host("host-01"), f.Host("host-02")
	owner.Backend.OnWrite = func(w cache.Write) error {
		door.Cache.Set(w.Resource, w.Object.DeepCopyObject().(cache.Object))
		return nil
	}
	settings := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "newer", Namespace: "default", UID: "u"}}
	door.Cache.Set(apitest.ConfigMaps, settings.DeepCopy())
	owner.Cache.Set(apitest.ConfigMaps, settings.DeepCopy())
	for i, media := range []string{runtime.ContentTypeProtobuf, runtime.ContentTypeYAML, runtime.ContentTypeJSON} {
		config := door.Config(t, "alice", apitest.Admins)
		config.ContentType, config.AcceptContentTypes = media, runtime.ContentTypeJSON
		client := kubernetes.NewForConfigOrDie(config).CoreV1()
		pod, err := client.Pods("default").Get(t.Context(), "web-2", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		value := fmt.Sprint(i)
		pod.Labels["try"], settings.Data = value, map[string]string{"try": value}
		if got, err := client.Pods("default").Update(t.Context(), pod, metav1.UpdateOptions{}); err != nil || got.Labels["try"] != value {
			t.Errorf("pod in %s: %v, %v", media, got.Labels, err)
		}
		if got, err := client.ConfigMaps("default").Update(t.Context(), settings, metav1.UpdateOptions{}); err != nil || got.Data["try"] != value {
			t.Errorf("ConfigMap in %s: %v, %v", media, got.Data, err)
		}
	}
	if n := len(owner.Backend.Writes()); n != 6 {
		t.Errorf("host-02 got %d writes, want 6", n)
	}
}

func TestWebSocketProtocols(t *testing.T) {
	f := startFleet(t)
	for _, node := range []string{"host-01", "host-02"} {
		backend := f.Host(node).Backend
		backend.OnExec = func(_ context.Context, _ *corev1.Pod, _ string, e api.Exec) (int, error) {
			_, err := io.WriteString(e.Stdout, "hello")
			return slices.Index([]string{"true", "false"}, e.Command[0]), err
		}
		backend.OnAttach = func(_ context.Context, _ *corev1.Pod, _ string, s api.Streams) error {
			_, err := io.WriteString(s.Stdout, "hello")
			return err
		}
	}
	const success, failure = `3:{"metadata":{},"status":"Success"}`, "3:command terminated with non-zero exit code: command terminated with exit code 1"
	for _, tt := range []struct {
		protocol, request string
		want              []string
	}{
		{"", "exec?command=true&", []string{"1:", "1:hello"}},
		{"channel.k8s.io", "exec?command=true&", []string{"1:", "1:hello"}},
		{"channel.k8s.io", "exec?command=false&", []string{"1:", "1:hello", failure}},
		{"channel.k8s.io", "attach?", []string{"1:", "1:hello"}},
		{"base64.channel.k8s.io", "exec?command=false&", []string{"1:", "1:hello", failure}},
		{"v4.channel.k8s.io", "exec?command=true&", []string{"1:", "1:hello", success}},
		{"v4.base64.channel.k8s.io", "attach?", []string{"1:", "1:hello", success}},
	} {
		for _, pod := range []string{"web-1", "web-2"} {
			got := readChannels(t, f.Host("host-01"), inDefault+"/pods/"+pod+"/"+tt.request+"stdout=1&stderr=1", tt.protocol)
			if !slices.Equal(got, tt.want) {
				t.Errorf("%s %s over %q: %q, want %q", pod, tt.request, tt.protocol, got, tt.want)
			}
		}
	}
}

// readChannels returns all messages of a WebSocket with a channel protocol, as "CHANNEL:DATA".
func readChannels(t *testing.T, h *apitest.Host, path, protocol string) (messages []string) {
	t.Helper()
	config, err := websocket.NewConfig("wss"+strings.TrimPrefix(h.URL, "https")+path, h.URL)
	if err != nil {
		t.Fatal(err)
	}
	config.Protocol = strings.Fields(protocol)
	if config.TlsConfig, err = rest.TLSConfigFor(h.Config(t, "alice", apitest.Admins)); err != nil {
		t.Fatal(err)
	}
	conn, err := config.DialContext(t.Context())
	if err != nil {
		t.Fatalf("%s over %q: %v", path, protocol, err)
	}
	defer conn.Close()
	for {
		var message []byte
		if websocket.Message.Receive(conn, &message) != nil {
			return messages
		}
		channel, data := message[0], message[1:]
		if strings.Contains(protocol, "base64") {
			channel -= '0'
			if data, err = base64.StdEncoding.DecodeString(string(data)); err != nil {
				t.Fatal(err)
			}
		}
		messages = append(messages, fmt.Sprintf("%d:%s", channel, data))
	}
}
