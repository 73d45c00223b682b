package main

import (
	"strings"
	"testing"
	"time"
)

// verdict requires an error with a text, or no error for an empty text.
func verdict(t *testing.T, name string, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("%s: wanted %q, and got %v", name, text, err)
	}
}

// record is a history with its log.
type record struct {
	operations []operation
	log        []event
}

// goodRecord runs requests on the model, one after the other, at the revisions 10, 20 and so on.
func goodRecord() *record {
	var r record
	var model state
	for at, request := range []request{
		{puts: map[int]string{0: "a"}},
		{puts: map[int]string{0: "b", 5: "c"}},
		{reads: span{0, keys}},
		{unchanged: map[int]int64{0: 10}, puts: map[int]string{0: "d"}},
		{deletes: span{5, 6}},
		{puts: map[int]string{7: "e"}},
		{reads: span{0, 1}},
	} {
		next, told, events := model.apply(request, int64(10*at+10))
		model = next
		called := time.Duration(10 * at)
		r.operations = append(r.operations, operation{0, request, &told, called, called + 5})
		r.log = append(r.log, events...)
	}
	return &r
}

func TestTheCheckOfHistories(t *testing.T) {
	const illegal, unexplained = "not linearizable", "no request has made"
	a := pair{"a", 10, 10, 1}
	stale := answer{revision: 15, succeeded: true, found: [keys]pair{a}}
	for _, test := range []struct {
		name, text string
		change     func(r *record)
	}{
		{"a good run", "", func(*record) {}},
		{"unknown outcomes with and without an effect", "", func(r *record) {
			for _, at := range []int{1, 3, 4} {
				r.operations[at].answer = nil
			}
		}},
		{"an old read that overlaps the write", "", func(r *record) { r.operations[2].answer, r.operations[2].called = &stale, 12 }},
		{"a stale read", illegal, func(r *record) { r.operations[2].answer = &stale }},
		{"half of a transaction", illegal, func(r *record) { r.operations[2].answer.found[5] = pair{} }},
		{"a compare that holds wrongly", illegal, func(r *record) { r.operations[3].answer.succeeded = true }},
		{"a revision that goes back", illegal, func(r *record) { r.operations[6].answer.revision = 55 }},
		{"a write at the revision of an earlier answer", illegal, func(r *record) { r.operations[3].answer.revision = 50 }},
		{"an effect before its call", illegal, func(r *record) { r.operations[1].answer, r.operations[1].called = nil, 28 }},
		{"an acknowledged write without an event", illegal, func(r *record) { r.log = r.log[:len(r.log)-1] }},
		{"an unknown write that is read and has no event", illegal, func(r *record) {
			r.operations = r.operations[:3]
			r.operations[1].answer = nil
			r.log = r.log[:1]
		}},
		{"an event with a wrong previous value", illegal, func(r *record) { r.log[1].before = pair{} }},
		{"an event of a refused write", unexplained, func(r *record) { r.operations = r.operations[1:] }},
		{"an unknown write that runs twice", unexplained, func(r *record) {
			r.operations[0].answer = nil
			r.log = append(r.log, event{90, "key/0", pair{"b", 10, 20, 2}, pair{"a", 10, 90, 3}})
		}},
	} {
		r := goodRecord()
		test.change(r)
		verdict(t, test.name, checkHistory(r.operations, r.log), test.text)
	}
}

func TestTheCheckOfTheMutex(t *testing.T) {
	put := func(revision int64, key, value string) event {
		return event{revision, key, pair{}, pair{}.after(value, revision)}
	}
	// The session of a expires at 40, while its client believes that it is the owner.
	good := func() ([]hold, []event) {
		return []hold{{"lock/a", 10, 30, false, 0}, {"lock/a", 35, 0, true, 3 * time.Second}, {"lock/b", 45, 50, false, 0}},
			[]event{put(10, "lock/a", ""), put(20, "lock/b", ""), put(30, tallyKey, "1"), {revision: 40, key: "lock/a"}, put(50, tallyKey, "2")}
	}
	for _, test := range []struct {
		name, text string
		change     func(holds []hold, log []event)
	}{
		{"a good run", "", func([]hold, []event) {}},
		{"a second owner", "acted as the owner at 20", func(holds []hold, _ []event) { holds[2].acquired = 20 }},
		{"a write after the session's end", "acted as the owner at 42", func(holds []hold, _ []event) { holds[0].wrote = 42 }},
		{"a session that ends early", "ended early", func(holds []hold, _ []event) { holds[1].lostAfter = time.Second }},
		{"two callers at one revision", "both created", func(_ []hold, log []event) { log[1] = put(10, "lock/b", "") }},
		{"a lost step", "the same count", func(_ []hold, log []event) { log[4] = put(50, tallyKey, "1") }},
	} {
		holds, log := good()
		test.change(holds, log)
		verdict(t, test.name, checkMutex(holds, log), test.text)
	}
}

func TestTheCheckOfLeases(t *testing.T) {
	const key = leasedPrefix + "key"
	first, second, plain := pair{"a", 10, 10, 1}, pair{"b", 10, 30, 2}, pair{freed, 10, 15, 2}
	for _, test := range []struct {
		name, text string
		log        []event
	}{
		{"a good run", "", []event{{10, key, pair{}, first}, {20, key, first, pair{}}, {30, key, pair{}, second}}},
		{"a late delete", "outlives", []event{{10, key, pair{}, first}, {21, key, first, pair{}}}},
		{"a key that stays until another put", "outlives", []event{{10, key, pair{}, first}, {30, key, first, second}}},
		{"a put after the revoke", "outlives", []event{{21, key, pair{}, first}}},
		{"a freed key that goes", "without a lease", []event{{15, key, first, plain}, {20, key, plain, pair{}}}},
	} {
		verdict(t, test.name, checkLeases(map[string]int64{"a": 20}, test.log), test.text)
	}
}

func TestTheCheckOfWatches(t *testing.T) {
	log := goodRecord().log
	for _, test := range []struct {
		name, text string
		order      []int
	}{
		{"a good run", "", []int{0, 1, 2, 3}},
		{"a missed event", "event 1", []int{0, 2, 3}},
		{"a missed last event", "has 3 events", []int{0, 1, 2}},
		{"a doubled event", "event 2", []int{0, 1, 1, 2, 3}},
		{"two events in the wrong order", "event 2", []int{0, 1, 3, 2}},
		{"an event of another key", "has 5 events", []int{0, 1, 2, 3, 4}},
	} {
		w := &watch{from: "key/0", to: "key/6"}
		for _, at := range test.order {
			w.events = append(w.events, log[at])
		}
		verdict(t, test.name, checkWatch(w, log), test.text)
	}
}
