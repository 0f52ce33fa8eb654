package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// nomadCommon and nomadClient switch off everything that would contact another service: update checks, Consul, Vault and cloud metadata.
const nomadCommon = `data_dir = "/var/lib/nomad"
disable_update_check = true
disable_anonymous_signature = true
advertise {
  http = "%[1]s"
  rpc = "%[1]s"
  serf = "%[1]s"
}
consul {
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
`

const nomadServer = `server {
  enabled = true
  bootstrap_expect = 1
}
`

// nomadClient leaves the logs to Docker, which saves two helper processes per task. The CPU is declared because Nomad cannot detect it on
// some virtual machines.
const nomadClient = `client {
  enabled = true
  servers = ["%s"]
  network_interface = "eth0"
  cpu_total_compute = 4000
  options = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "docker"
  }
}
plugin "docker" {
  config {
    disable_log_collection = true
    gc { image = false }
    volumes { enabled = true }
  }
}
`

const nomadJob = `job "%[1]s" {
  type = "system"
  update {
    max_parallel = 1
    stagger = "1ms"
    min_healthy_time = "%[5]s"
    auto_revert = %[6]t
    health_check = "%[8]s"
  }
  group "probe" {
    restart {
      attempts = %[7]d
      delay = "0s"
      mode = "fail"
    }
    %[9]s
    task "probe" {
      driver = "docker"
      config {
        image = "%[4]s"
        args = ["%[2]s"]
        network_mode = "host"
        volumes = ["%[3]s:%[3]s"]
        logging {
          type = "json-file"
          config {
            max-size = "10m"
            max-file = "` + keptLogFiles + `"
            compress = "true"
          }
        }
      }
      resources {
        cpu = 100
        memory = 64
      }
    }
  }
}
`

// nomadCheck is the closest that Nomad has to Docker's health check without Consul, which it needs for a command.
const nomadCheck = `network {
      port "checked" { static = ` + checkedPort + ` }
    }
    service {
      provider = "nomad"
      port = "checked"
      check {
        type = "tcp"
        interval = "1s"
        timeout = "1s"
        check_restart { limit = 3 }
      }
    }`

// nomad has one server and three clients, without TLS or ACLs.
type nomad struct {
	server     *machine
	client     *http.Client
	protection protection
}

func (n *nomad) start(ctx context.Context, f *fleet) error {
	n.server, n.client = f.control, f.control.api("tcp", "127.0.0.1:4646", nil)
	agent := func(m *machine, role string) error {
		const file = "/var/lib/nomad.hcl"
		if err := m.write(file, fmt.Sprintf(nomadCommon, m.address)+role); err != nil {
			return err
		}
		return m.serve(ctx, "nomad", "agent", "-config="+file)
	}
	if err := errors.Join(agent(n.server, nomadServer), each(f.hosts, func(h *machine) error { return startDocker(ctx, h) })); err != nil {
		return err
	}
	if err := f.awaitReady(ctx, 0); err != nil { // a client that finds no leader waits long before it retries
		return err
	}
	return each(f.hosts, func(h *machine) error { return agent(h, fmt.Sprintf(nomadClient, n.server.address)) })
}

func (n *nomad) create(ctx context.Context, daemon, record string) error {
	const file = "/var/tmp/daemon.hcl"
	healthyTime, restarts := "0s", 100
	if n.protection.on { // the crash after the last restart fails the deployment
		healthyTime, restarts = "2s", n.protection.restarts
	}
	judge, check := "task_states", ""
	if n.protection.checked {
		judge, check = "checks", nomadCheck
	}
	args := strings.Join(n.protection.probeArgs(record), `", "`)
	job := fmt.Sprintf(nomadJob, daemon, args, recordDir, probeImage, healthyTime, n.protection.on, restarts, judge, check)
	if err := n.server.write(file, job); err != nil {
		return err
	}
	return n.server.do(ctx, "nomad", "job", "run", "-detach", file)
}

func (n *nomad) update(ctx context.Context, daemon, record string) error {
	return n.create(ctx, daemon, record)
}

func (n *nomad) protect(_ context.Context, p protection) error {
	n.protection = p
	return nil
}

func (n *nomad) remove(ctx context.Context, daemon string) error {
	return n.server.do(ctx, "nomad", "job", "stop", "-detach", daemon)
}

func (n *nomad) readyHosts(ctx context.Context) (ready int, err error) {
	var nodes []struct {
		Status  string
		Drivers map[string]struct{ Healthy bool }
	}
	err = getJSON(ctx, n.client, "http://nomad/v1/nodes", &nodes)
	for _, node := range nodes {
		if node.Status == "ready" && node.Drivers["docker"].Healthy {
			ready++
		}
	}
	return ready, err
}
