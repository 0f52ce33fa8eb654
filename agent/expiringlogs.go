package agent

import (
	"context"
	"path/filepath"
	"time"
)

// expireLogsEvery is how often logs are removed whose pod.LogRetention is over.
const expireLogsEvery = 10 * time.Second

// expiringLogsFile returns the file that lists the logs that are kept only for log shippers.
func (c Config) expiringLogsFile() string { return filepath.Join(c.DataDir, "expiring-logs.json") }

// logsJob removes the logs of old attempts and removed pods.
func (a *Agent) logsJob() job {
	return job{every: expireLogsEvery, run: func(context.Context) error {
		a.loop.pods.Config.ExpiringLogs.Expire(time.Now())
		return nil
	}}
}
