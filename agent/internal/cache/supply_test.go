package cache

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// recipe makes a copy of a ConfigMap.
type recipe struct{ of *corev1.ConfigMap }

func (r recipe) GetNamespace() string { return r.of.Namespace }
func (r recipe) GetName() string      { return r.of.Name }
func (r recipe) Size() int            { return r.of.Size() }

func (r recipe) Make() Object {
	made := r.of.DeepCopy()
	made.APIVersion, made.Kind = "v1", "ConfigMap"
	return made
}

func (r recipe) Same(other Recipe) bool {
	return fmt.Sprint(r.of.Data) == fmt.Sprint(other.(recipe).of.Data)
}

func (r recipe) Excluded(label labels.Selector, _ fields.Selector) bool {
	return !label.Matches(labels.Set(r.of.Labels))
}

// shelf supplies three ConfigMaps.
type shelf struct {
	cache *Cache
	fills int
}

func (s *shelf) add(names ...string) {
	var recipes []Recipe
	for _, name := range names {
		recipes = append(recipes, recipe{configMap("default", name, "supplied")})
	}
	s.cache.Add(configMaps, recipes)
}

func (s *shelf) Fill() {
	s.fills++
	s.add("a", "b", "c")
}

func (s *shelf) Find(_, name string) {
	if name == "b" {
		s.add("b")
	}
}

// A Supply fills the cache for a request, and may drop everything when nobody asks any more. A watch that began before cannot go on.
func TestSupply(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := New(counter(1), kinds)
		s := &shelf{cache: c}
		c.Supply(configMaps, s)
		c.Set(configMaps, configMap("default", "c", "stored"))
		start := c.CurrentVersion()
		if _, ok := c.Get(configMaps, "default", "x"); ok || c.Len(configMaps) != 1 {
			t.Errorf("a missing object is found, and the cache holds %d", c.Len(configMaps))
		}
		if _, ok := c.Get(configMaps, "default", "b"); !ok || c.Len(configMaps) != 2 || s.fills != 0 {
			t.Errorf("an object is found: %v, and the cache holds %d after %d fills", ok, c.Len(configMaps), s.fills)
		}
		objects := c.List(configMaps, "", nil, nil)
		if len(objects) != 3 || s.fills != 1 || objects[2].(*corev1.ConfigMap).Data["v"] != "stored" {
			t.Errorf("%d fills give %v", s.fills, objects)
		}
		if _, _, _, err := c.ChangesSince(configMaps, start); !apierrors.IsResourceExpired(err) {
			t.Errorf("a watch from before the fill: %v", err)
		}
		listed := c.CurrentVersion()
		c.SetRecipe(configMaps, recipe{configMap("default", "a", "supplied")}) // the same
		c.SetRecipe(configMaps, recipe{configMap("default", "a", "changed")})
		if changes, _, _, err := c.ChangesSince(configMaps, listed); err != nil || len(changes) != 1 || changes[0].Current.Object().(*corev1.ConfigMap).Data["v"] != "changed" {
			t.Errorf("the changes since the fill: %v, %v", changes, err)
		}
		time.Sleep(time.Minute)
		if c.Release(configMaps, time.Minute+1) || c.Len(configMaps) != 3 {
			t.Error("what was asked for a minute ago is released")
		}
		if !c.Release(configMaps, time.Minute) || c.Len(configMaps) != 1 || len(c.Stored(configMaps)) != 1 {
			t.Errorf("after the release the cache holds %d", c.Len(configMaps))
		}
		if _, _, _, err := c.ChangesSince(configMaps, listed); !apierrors.IsResourceExpired(err) || s.fills != 2 {
			t.Errorf("a watch from before the release: %v after %d fills", err, s.fills)
		}
	})
}

// An object that has the name of a recipe hides it, and is not deleted with it.
func TestRecipeOfATakenName(t *testing.T) {
	c := New(counter(1), kinds)
	r := recipe{configMap("default", "a", "made")}
	c.SetRecipe(configMaps, r)
	c.Set(configMaps, configMap("default", "a", "stored"))
	c.DeleteRecipe(configMaps, r)
	if o, ok := c.Get(configMaps, "default", "a"); !ok || o.(*corev1.ConfigMap).Data["v"] != "stored" {
		t.Errorf("left is %v", o)
	}
	c.SetRecipe(configMaps, r)
	c.DeleteRecipe(configMaps, r)
	if c.Len(configMaps) != 0 {
		t.Error("a deleted recipe is still there")
	}
}
