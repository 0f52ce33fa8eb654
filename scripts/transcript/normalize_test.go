package transcript

import "testing"

func TestNormalize(t *testing.T) {
	for said, want := range map[string]string{
		"pod/web-x7k2p met\n": "pod/web-POD met\n",
		"I1219 22:42:54.099065  12254 reflector.go:664] \"Warning: watch ended with error\" err=\"(\\\"... context canceled\\\")\"\nweb met\n": "web met\n",
		"picket.io/gossip-keys: f9bccb75\n":                                   "picket.io/gossip-keys: KEYS\n",
		"controller-revision-hash=7d4b59f554,topology.kubernetes.io/zone=a\n": "controller-revision-hash=HASH\n",
		"kubernetes.io/os=linux,topology.kubernetes.io/zone=a\n":              "kubernetes.io/os=linux,topology.kubernetes.io/zone=a\n",
		"web   3  2d4h\n": "web  3  AGE\n",
	} {
		if got := Normalize(said); got != want {
			t.Errorf("%q becomes %q, want %q", said, got, want)
		}
	}
}
