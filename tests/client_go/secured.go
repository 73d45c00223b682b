package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
	pd "github.com/tikv/pd/client"
)

// certificates are what the program shows, and whom it trusts.
type certificates struct {
	ca, cert, key string
}

// checkSecured writes and reads over encrypted connections. A cluster that refuses the program's certificate makes it
// fail.
func checkSecured(ctx context.Context, endpoints []string, files certificates) error {
	security := config.NewSecurity(files.ca, files.cert, files.key, nil)
	client, err := rawkv.NewClientWithOpts(ctx, endpoints, rawkv.WithSecurity(security),
		rawkv.WithPDOptions(pd.WithMaxErrorRetry(1)))
	if err != nil {
		return fmt.Errorf("the client cannot be made: %w", err)
	}
	defer client.Close()
	for _, key := range []string{"a", "k", "z"} {
		value := []byte("value of " + key)
		if err := client.Put(ctx, []byte(key), value); err != nil {
			return fmt.Errorf("put: %w", err)
		}
		found, err := client.Get(ctx, []byte(key))
		if err != nil || !bytes.Equal(found, value) {
			return fmt.Errorf("get %s: %q, %w", key, found, err)
		}
	}
	return nil
}
