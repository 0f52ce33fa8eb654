package api

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/route"
)

const routesPage = "docs/reference/routes.md"

// DocumentedRoutes returns the access that routesPage states, by pattern and method.
func DocumentedRoutes(t *testing.T) map[string]map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../" + routesPage)
	if err != nil {
		t.Fatal(err)
	}
	routes := map[string]map[string]string{}
	for _, row := range regexp.MustCompile("(?m)^[|] `(.+?)` [|] `(.+?)` [|] `(.+?)` [|] [^|]+[|]$").FindAllStringSubmatch(string(page), -1) {
		method, pattern, access := row[1], row[2], row[3]
		if routes[pattern] == nil {
			routes[pattern] = map[string]string{}
		}
		routes[pattern][method] = access
	}
	return routes
}

// IsSecretRoute is for the tests outside this package.
var IsSecretRoute = isSecretRoute

func TestOwnRoutesAreConsistent(t *testing.T) {
	for _, r := range ownRoutes {
		if !r.exists() {
			t.Errorf("%s %s is not served: set its role", r.method, r.pattern)
		}

		hasOtherRule := r.role != noRole || r.socketOnly || r.secret
		hasPlaceholder := strings.Contains(string(r.pattern), "{")
		hasSecondRow := len(ownRoutes.at(string(r.pattern))) > 1
		if r.ownAuth && (hasOtherRule || hasPlaceholder || hasSecondRow) {
			t.Errorf("%s has ownAuth, so it can have no other rule, no placeholder and no second row", r.pattern)
		}

		for _, other := range ownRoutes.at(r.pattern.Wildcard()) {
			if other.pattern != r.pattern {
				t.Errorf("%s also matches the paths of %s", other.pattern, r.pattern)
			}
		}
	}
}

func TestRouteWithoutAccessRuleDoesNotExist(t *testing.T) {
	table := routeTable{{method: "GET", pattern: "/a"}, {method: "PUT", pattern: "/a", socketOnly: true}, {method: "POST", pattern: "/a", role: admin}}
	if got := table.at("/a").methods(); !slices.Equal(got, []string{"POST"}) {
		t.Errorf("the path has the methods %v, want only POST", got)
	}
}

func TestBackupIsASecretRoute(t *testing.T) {
	if !isSecretRoute(route.Backup) {
		t.Error("the audit log would omit downloads of backups")
	}
}
