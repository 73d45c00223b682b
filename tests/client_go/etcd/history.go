package main

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// state is an etcd that runs one request at a time.
type state struct {
	pairs [keys]pair
	// The revision of the last answer, and the number of the log's commits that have happened.
	revision int64
	commits  int
}

// apply runs a request at a revision. It gives the next state, the answer and the events.
func (s state) apply(request request, revision int64) (state, answer, []event) {
	told := answer{revision: revision, succeeded: true}
	for key, modified := range request.unchanged {
		told.succeeded = told.succeeded && s.pairs[key].modified == modified
	}
	var events []event
	for key, before := range s.pairs {
		if value, isPut := request.puts[key]; told.succeeded && isPut {
			s.pairs[key] = before.after(value, revision)
			events = append(events, event{revision, keyName(key), before, s.pairs[key]})
		} else if told.succeeded && request.deletes.has(key) && before.exists() {
			s.pairs[key] = pair{}
			told.deleted++
			events = append(events, event{revision, keyName(key), before, pair{}})
		}
		if request.reads.has(key) {
			told.found[key] = s.pairs[key]
		}
	}
	s.revision = revision
	return s, told, events
}

// placed is an operation whose revision is known, from its answer or from the log.
type placed struct {
	operation
	revision int64
}

// checkHistory looks for an order of the operations that agrees with real time, and in which:
//   - each answer is that of the model,
//   - revisions never go back, and each write has a higher one than every answer before it,
//   - the writes make exactly the events of the log, and a read has seen all events up to its revision.
func checkHistory(operations []operation, log []event) error {
	commits := byRevision(within(log, "key/", "key0"))
	all, err := place(operations, commits)
	if err != nil {
		return err
	}
	step := func(before, input, _ any) (bool, any) {
		old, operation := before.(state), input.(placed)
		next, told, events := old.apply(operation.request, operation.revision)
		isRight := operation.revision >= old.revision && (operation.answer == nil || *operation.answer == told)
		isDue := old.commits < len(commits) && commits[old.commits][0].revision <= operation.revision
		if len(events) == 0 {
			return isRight && !isDue && operation.answer != nil, next
		}
		next.commits++
		return isRight && isDue && operation.revision > old.revision && reflect.DeepEqual(events, commits[old.commits]), next
	}
	var timed []porcupine.Operation
	for _, operation := range all {
		ending := int64(operation.ending)
		if operation.answer == nil {
			ending = math.MaxInt64
		}
		timed = append(timed, porcupine.Operation{Input: operation, Call: int64(operation.called), Return: ending})
	}
	model := porcupine.Model{Init: func() any { return state{} }, Step: step}
	switch verdict, info := porcupine.CheckOperationsVerbose(model, timed, time.Minute); verdict {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return explain(all, info.PartialLinearizations()[0])
	default:
		return errors.New("the search for an order has not ended")
	}
}

// place gives each operation its revision, and drops those of unknown outcome that have no event. If such an operation
// has taken effect after all, a later read or event contradicts the model.
func place(operations []operation, commits [][]event) ([]placed, error) {
	var all []placed
	var unknown []operation
	isAnswered := map[int64]bool{}
	for _, operation := range operations {
		if operation.answer == nil {
			unknown = append(unknown, operation)
			continue
		}
		all = append(all, placed{operation, operation.answer.revision})
		if operation.answer.succeeded && (len(operation.request.puts) > 0 || operation.answer.deleted > 0) {
			isAnswered[operation.answer.revision] = true
		}
	}
	// Deletes of one key look alike. The earliest call fits wherever a later one does.
	sort.Slice(unknown, func(one, other int) bool { return unknown[one].called < unknown[other].called })
	for _, commit := range commits {
		if isAnswered[commit[0].revision] {
			continue
		}
		at := 0
		for at < len(unknown) && !unknown[at].request.explains(commit) {
			at++
		}
		if at == len(unknown) {
			return nil, fmt.Errorf("no request has made the events %+v", commit)
		}
		all = append(all, placed{unknown[at], commit[0].revision})
		unknown = append(unknown[:at], unknown[at+1:]...)
	}
	return all, nil
}

func (r request) explains(commit []event) bool {
	for _, event := range commit {
		for _, value := range r.puts {
			if value == event.now.value {
				return true
			}
		}
	}
	isPlainDelete := len(r.puts) == 0 && r.deletes.to > r.deletes.from
	return isPlainDelete && len(commit) == 1 && !commit[0].now.exists() && commit[0].key == keyName(r.deletes.from)
}

// explain names the operations around the end of the longest order that was found.
func explain(all []placed, orders [][]int) error {
	var longest []int
	for _, order := range orders {
		if len(order) > len(longest) {
			longest = order
		}
	}
	isOrdered := map[int]bool{}
	for _, number := range longest {
		isOrdered[number] = true
	}
	var rest []placed
	for number, operation := range all {
		if !isOrdered[number] {
			rest = append(rest, operation)
		}
	}
	sort.Slice(rest, func(one, other int) bool { return rest[one].revision < rest[other].revision })
	text := fmt.Sprintf("it is not linearizable: no operation can follow the first %d; the next ones by revision are", len(longest))
	for at := 0; at < len(rest) && at < writers; at++ {
		text += fmt.Sprintf("\n%+v, answered %+v", rest[at], rest[at].answer)
	}
	return errors.New(text)
}
