package cli

import (
	"os"
	"os/signal"
	"syscall"
)

// ShutdownSignals returns the signals that shut a command down gracefully. They include SIGHUP,
// unless the process was started by nohup. A closed terminal or systemd may send SIGHUP twice, or
// after SIGTERM. That must not kill the process, so ShutdownSignals installs a permanent handler
// for SIGHUP.
func ShutdownSignals() []os.Signal {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
		signals = append(signals, syscall.SIGHUP)
	}
	return signals
}
