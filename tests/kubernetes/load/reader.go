package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"slices"
	"sync"
	"time"
)

const pageLength = 25

// A reader lists and watches at one apiserver, and keeps all that it has seen.
type reader struct {
	api     *apiserver
	history *history

	mutex   sync.Mutex
	lists   []listed
	watches []watched
}

type listed struct {
	version version
	objects []change
	// Whether a write was acknowledged between the first page and the last one.
	wasOvertaken bool
}

// A watched span has no gap. Only an expired watch begins another one.
type watched struct {
	after, until version
	changes      []change
}

// list reads all objects in pages, and gives their version. It begins again when a compaction overtakes it.
func (r *reader) list() version {
	for {
		if list, isWhole := r.tryList(); isWhole {
			r.mutex.Lock()
			defer r.mutex.Unlock()
			r.lists = append(r.lists, list)
			return list.version
		}
	}
}

func (r *reader) tryList() (list listed, isWhole bool) {
	acknowledged := r.history.newest()
	var totals []int
	for token := ""; ; time.Sleep(pause) {
		list.wasOvertaken = token != "" && r.history.newest() > list.version
		var next page
		status, _ := r.api.call(http.MethodGet, fmt.Sprintf("%s?limit=%d&continue=%s", templates, pageLength, token), nil, &next)
		if token != "" && status == http.StatusGone {
			return list, false
		}
		at := next.Metadata.Version
		require(status == http.StatusOK && len(next.Items) <= pageLength, "%s: status %d, %d objects", r.api.name, status, len(next.Items))
		require(at >= acknowledged, "%s: a list at %d began after the write at %d", r.api.name, at, acknowledged)
		require(token == "" || at == list.version, "%s: a list at %d has a page at %d", r.api.name, list.version, at)
		list.version = at
		for _, item := range next.Items {
			list.objects = append(list.objects, item.change(""))
		}
		token = next.Metadata.Continue
		if token == "" {
			break
		}
		require(next.Metadata.Remaining != nil, "%s: a page does not count the rest", r.api.name)
		totals = append(totals, len(list.objects)+*next.Metadata.Remaining)
	}
	for _, total := range totals {
		require(total == len(list.objects), "%s: the pages count %v of %d objects", r.api.name, totals, len(list.objects))
	}
	return list, true
}

// watch follows the objects as Kubernetes's controllers do. It resumes at the last event or bookmark, and lists after
// an expiry.
func (r *reader) watch(from version) {
	for ; ; from = r.list() {
		r.mutex.Lock()
		r.watches = append(r.watches, watched{after: from, until: from})
		span := &r.watches[len(r.watches)-1]
		r.mutex.Unlock()
		note := func(e event) {
			r.mutex.Lock()
			defer r.mutex.Unlock()
			seen := e.Object.change(e.Type)
			require(seen.version >= span.until, "%s: %v comes after %d", r.api.name, seen, span.until)
			span.until = seen.version
			if e.Type != "BOOKMARK" {
				span.changes = append(span.changes, seen)
			}
		}
		for r.api.watch(span.until, note) != http.StatusGone {
			time.Sleep(pause)
		}
	}
}

// watch runs one watch of a few seconds, and gives the status that has ended it.
func (api *apiserver) watch(after version, note func(event)) int {
	path := fmt.Sprintf("%s?watch=true&allowWatchBookmarks=true&timeoutSeconds=4&resourceVersion=%d", templates, after)
	answer, err := api.send(http.MethodGet, path, nil)
	check(err)
	defer answer.Body.Close()
	for events := json.NewDecoder(answer.Body); answer.StatusCode == http.StatusOK && events.More(); {
		var next event
		check(events.Decode(&next))
		if next.Type == "ERROR" {
			log.Printf("%s: a watch after %d ends with status %d", api.name, after, next.Object.Code)
			return next.Object.Code
		}
		note(next)
	}
	return answer.StatusCode
}

// hasReached tells whether a list and the watch have both come to a version.
func (r *reader) hasReached(goal version) bool {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return len(r.watches) > 0 && r.watches[len(r.watches)-1].until >= goal && r.lists[len(r.lists)-1].version >= goal
}

// judge compares each list and each watch with the history. The caller holds the mutex.
func (r *reader) judge() string {
	overtaken := 0
	for _, list := range r.lists {
		wanted := slices.DeleteFunc(r.history.objectsAt(list.version), r.history.isUndated)
		requireEqual(fmt.Sprintf("%s: the list at %d", r.api.name, list.version), slices.DeleteFunc(list.objects, r.history.isUndated), wanted)
		if list.wasOvertaken {
			overtaken++
		}
	}
	events := 0
	for _, span := range r.watches {
		requireEqual(fmt.Sprintf("%s: the watch after %d", r.api.name, span.after), span.changes, r.history.between(span.after, span.until))
		events += len(span.changes)
	}
	summary := fmt.Sprintf("%s: %d lists, %d of them across changes; %d events, %d expired watches",
		r.api.name, len(r.lists), overtaken, events, len(r.watches)-1)
	require(overtaken > 0 && events > r.history.count()/2, "too little was checked. %s", summary)
	return summary
}

func requireEqual(what string, seen, wanted []change) {
	for at := range min(len(seen), len(wanted)) {
		require(seen[at] == wanted[at], "%s has %v in the place of %v", what, seen[at], wanted[at])
	}
	require(len(seen) == len(wanted), "%s has %d of %d", what, len(seen), len(wanted))
}
