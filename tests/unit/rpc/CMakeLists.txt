diloco_test(unit rpc LIBS common_rpc coordinator_access worker_transport)
if(DILOCO_SANITIZE STREQUAL "thread")
  # The simulated link has one thread, and so no race to find. It starts a fiber for each
  # range, which is very slow under this sanitizer. component_rpc uses real threads.
  set_source_files_properties(${CMAKE_CURRENT_LIST_DIR}/queued_link_test.cc
    PROPERTIES HEADER_FILE_ONLY ON)
endif()
