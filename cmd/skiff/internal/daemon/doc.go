// Package daemon contains the code that long-running commands share: HTTP servers with metrics and
// probes, systemd notifications, and retries while the machine is still booting.
package daemon
