// Implements `diloco-worker doctor`, which checks that this machine can train.
#ifndef WORKER_TOOLS_DOCTOR_H_
#define WORKER_TOOLS_DOCTOR_H_

namespace diloco {

int RunDoctor(int argc, char** argv);

}  // namespace diloco

#endif  // WORKER_TOOLS_DOCTOR_H_
