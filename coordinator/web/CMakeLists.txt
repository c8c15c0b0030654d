# The page's files and the chart library are compiled into the programs.
find_file(DILOCO_DYGRAPHS dygraph.min.js PATHS /usr/share/javascript/dygraphs REQUIRED
  DOC "dygraph.min.js of dygraphs 2.2 (Debian: libjs-dygraphs; npm: dygraphs)")
diloco_library(coordinator_web PUBLIC common_base PRIVATE common_io)
set_target_properties(coordinator_web PROPERTIES UNITY_BUILD OFF)
file(GLOB assets CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/assets/*)
set_source_files_properties(page.cc PROPERTIES
  SKIP_PRECOMPILE_HEADERS ON
  OBJECT_DEPENDS "${assets};${DILOCO_DYGRAPHS}"
  COMPILE_DEFINITIONS "DILOCO_ASSETS=\"${CMAKE_CURRENT_SOURCE_DIR}/assets/\";DILOCO_DYGRAPHS=\"${DILOCO_DYGRAPHS}\"")
