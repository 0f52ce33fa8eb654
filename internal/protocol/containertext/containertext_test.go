package containertext

import "testing"

// The messages are those of release 1.2.0, which wrote them into statuses, events and the history.
func TestOmit(t *testing.T) {
	const (
		hook   = `Exec lifecycle hook ([sh -c login]) for container "web" failed`
		status = "readiness probe failed: container web"
	)
	for _, c := range []struct{ kept, omitted, common string }{
		{status, ": wget: bad URL htp://app:SECRET@db/", ""},
		{status, ": first line\nSECRET", ""},
		{status, ": SECRET " + status + ": SECRET", ""},
		{status, `: Get "http://10.88.0.2/?key=SECRET": dial tcp 10.88.0.2:80: connect: connection refused`, ": connection refused"},
		{status, ": HTTP probe failed with statuscode: 404", ": HTTP probe failed with statuscode: 404"},
		{status, ": HTTP probe failed with statuscode: 12345678", ""},
		{"revision 2 failed on host-02: the pod was not ready: " + status, ": SECRET", ""},
		{"host-02: pod web-x2z4k is not ready: its readiness probe fails: container web", ": SECRET", ""},
		{"host-02: pod web-x2z4k is not ready: its readiness probe fails, 2 restarts: container web", ": SECRET", ""},
		{status + ": the image's HEALTHCHECK, which --no-healthcheck turns off", ": SECRET", ""},
		{"Liveness probe failed", ": SECRET", ""},
		{"Startup probe errored and resulted in unknown state", ": SECRET", ""},
		{"Readiness probe warning", ": Probe terminated redirects, Response body: SECRET", ""},
		{"PostStartHookError: PostStartHook failed: " + hook, ": command 'sh -c login' exited with 3: SECRET", ": exited with 3"},
		{`PreStopHook failed: HTTP lifecycle hook (/quit) for container "web" failed`, `: malformed HTTP response "SECRET"`, ""},
		{"revision 2 failed on host-02: container web exited with code 78", "", ""},
		{"revision 2 failed on host-02: ErrImagePull: docker.io/library/busybx: not found", "", ""},
	} {
		message, want := c.kept+c.omitted, c.kept+c.common
		if got := Omit(message); got != want {
			t.Errorf("%q becomes %q, want %q", message, got, want)
		}
		if IsIn(want) {
			t.Errorf("%q would be cleaned again", want)
		}
	}
}
