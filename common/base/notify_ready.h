// Reports to systemd that a service of Type=notify has started.
#ifndef COMMON_BASE_NOTIFY_READY_H_
#define COMMON_BASE_NOTIFY_READY_H_

namespace diloco {

// Does nothing unless NOTIFY_SOCKET is set. Repeated calls are allowed.
void NotifyReady();
// Resets the watchdog of a service that has one.
void NotifyAlive();

}  // namespace diloco

#endif  // COMMON_BASE_NOTIFY_READY_H_
