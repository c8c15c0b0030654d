# Programs with injected faults. None of them is shipped.
diloco_program(diloco-faulty-simulate SOURCES mistaken_simulate.cc mistaken_trainer.cc LIBS simulate_command)
diloco_program(diloco-scrambled-coordinator SOURCES ${CMAKE_SOURCE_DIR}/coordinator/main.cc scrambled_defaults.cc
  LIBS common_flags coordinator_server)
diloco_program(diloco-faulty-worker SOURCES flip_bit.cc LIBS worker_daemon worker_train)
