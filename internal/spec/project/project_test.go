package project

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestDirectoriesOfReleases(t *testing.T) {
	from := func(directory string) *corev1.Secret {
		return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{Label: directory, SourceLabel: SourceDirectory}}}
	}
	for directories, isOneProject := range map[string]bool{
		"release-41 release-42":         true,
		"shipper_142 shipper_150-rc1":   true,
		"20270102120000 20270103090000": true,
		"3f9c2ab deadbee":               true,
		"tmpqwhzkxbnra tmp4hx0aqzzle":   true,
		"metrics backups":               false,
		"metrics-41 backups-42":         false,
		"team-a team-b":                 false,
		"logs logs-2":                   false,
	} {
		old, next, _ := strings.Cut(directories, " ")
		if err := CheckTakeover(from(next), from(old)); (err == nil) != isOneProject {
			t.Errorf("%s: %v", directories, err)
		}
	}
}
