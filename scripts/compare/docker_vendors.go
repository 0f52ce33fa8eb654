package main

import (
	"context"
	"errors"
	"maps"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// standIns have the settings of the vendors' images, by the names that the file lines uses. The probe replaces their programs, and the
// command of their health check.
var standIns = map[string]v1.Config{
	"datadog:7": {
		Env:     []string{"DOCKER_DD_AGENT=true", "INSPECT_CHECKED=/var/log/datadog/checked"},
		Volumes: map[string]struct{}{"/var/run/s6": {}, "/var/log/datadog": {}},
		Healthcheck: &v1.HealthConfig{
			Test: []string{"CMD", "touch", "/var/log/datadog/checked"}, Interval: 30 * time.Second, Timeout: 5 * time.Second, Retries: 2,
		},
		ExposedPorts: map[string]struct{}{"8125/udp": {}, "8126/tcp": {}},
	},
	"logstash:9": {
		User: "1000", WorkingDir: "/usr/share/logstash", Env: []string{"ELASTIC_CONTAINER=true"},
		ExposedPorts: map[string]struct{}{"5044/tcp": {}, "9600/tcp": {}},
	},
	"fluentd:1": {
		User: "fluent", Env: []string{"FLUENTD_CONF=fluent.conf"},
		ExposedPorts: map[string]struct{}{"5140/tcp": {}, "24224/tcp": {}},
	},
}

// standInAccounts are the users of these images.
var standInAccounts = map[string]runtimetest.File{
	"/etc/passwd": {Content: []byte("root:x:0:0::/root:/bin/sh\nfluent:x:999:999::/home/fluent:/bin/sh\nlogstash:x:1000:1000::/usr/share/logstash:/bin/sh\n")},
	"/etc/group":  {Content: []byte("root:x:0:\nfluent:x:999:\nlogstash:x:1000:\n")},
}

// loadStandIns gives the stand-ins to both systems.
func (h dockerHost) loadStandIns(ctx context.Context) error {
	const archive = "/var/tmp/stand-in.tar"
	probe := h.fleet.images.probe
	for name, config := range standIns {
		config.Entrypoint, config.Env = probe.Config.Entrypoint, append(config.Env, probe.Config.Env...)
		spec := runtimetest.Image{Config: config, Files: maps.Clone(probe.Files)}
		maps.Copy(spec.Files, standInAccounts)

		image, err := spec.Build()
		if err != nil {
			return err
		}
		if err := runtimetest.WriteArchive(h.dir+archive, "docker.io/library/"+name, image); err != nil {
			return err
		}
		err = errors.Join(h.do(ctx, "docker", "load", "--input", archive), h.do(ctx, "ctr", "--namespace=picket", "images", "import", archive))
		if err != nil {
			return err
		}
	}
	return nil
}
