package dockerlike

import (
	"strings"
	"testing"
	"time"
)

func TestAScheduleSurvivesItsAnnotation(t *testing.T) {
	want := Schedule{Interval: 1500 * time.Millisecond, Timeout: time.Second, Retries: 7, StartPeriod: time.Hour, StartInterval: time.Minute}

	got, err := ScheduleOf(map[string]string{AnnotationHealthCheck: want.String()})
	if got != want || err != nil {
		t.Errorf("%q is read as %+v, %v", want, got, err)
	}
}

func TestAWrongScheduleNamesItsItem(t *testing.T) {
	for _, item := range []string{"", "None", "interval=10", "interval=-1s", "intervall=1s", "retries=0", "retries=99999999999"} {
		_, err := ScheduleOf(map[string]string{AnnotationHealthCheck: "timeout=1s, " + item})
		if err == nil || !strings.Contains(err.Error(), `"`+item+`"`) {
			t.Errorf("%q: got %v", item, err)
		}
	}
}
