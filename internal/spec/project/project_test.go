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
		"release99 release100":          true,
		"app-v120 app-v120-3-g3f9c2ab":  true,
		"shipper123 shipper124":         true,
		"0b5e7c1a-77d2-4e0f-a1b3-5c9d8e7f6a01 9d1f03be-c4aa-4b52-beef-0e1d2c3b4a59": true,
		"site1 site2":           false,
		"web1 db2":              false,
		"s3-logs ec2-logs":      false,
		"k8s-41 k3s-42":         false,
		"metrics141 backups142": false,
		"metrics backups":       false,
		"metrics-41 backups-42": false,
		"team-a team-b":         false,
		"logs logs-2":           false,
	} {
		old, next, _ := strings.Cut(directories, " ")
		if err := CheckTakeover(from(next), from(old)); (err == nil) != isOneProject {
			t.Errorf("%s: %v", directories, err)
		}
	}
}
