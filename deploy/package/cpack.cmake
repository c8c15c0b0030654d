# One Debian package for each install component, and one tarball with all of them.
set(CPACK_GENERATOR DEB TGZ)
if(DILOCO_BUNDLE_CONDA)
  set(CPACK_GENERATOR TGZ)
  set(CPACK_DILOCO_CONDA ${DILOCO_BUNDLE_CONDA})
endif()
set(CPACK_VERBATIM_VARIABLES ON)
set(CPACK_PACKAGE_DIRECTORY ${PROJECT_BINARY_DIR}/packages)
set(CPACK_PACKAGE_FILE_NAME diloco-${PROJECT_VERSION}-linux-${CMAKE_SYSTEM_PROCESSOR})
set(CPACK_PACKAGE_CONTACT "DiLoCo maintainers" CACHE STRING "The Maintainer field of the packages")
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "Language model training over slow networks")
set(CPACK_STRIP_FILES ON)
set(CPACK_PRE_BUILD_SCRIPTS
  ${CMAKE_CURRENT_LIST_DIR}/require_plugins.cmake ${CMAKE_CURRENT_LIST_DIR}/bundle_libraries.cmake)

set(CPACK_DEB_COMPONENT_INSTALL ON)
set(CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set(CPACK_DEBIAN_PACKAGE_SECTION science)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
set(maintainer_scripts postinst prerm postrm)
list(TRANSFORM maintainer_scripts PREPEND ${CMAKE_CURRENT_LIST_DIR}/debian/)

set(CPACK_DEBIAN_DILOCOCTL_PACKAGE_NAME dilococtl)
set(CPACK_DEBIAN_DILOCOCTL_PACKAGE_DEPENDS ca-certificates)
set(CPACK_DEBIAN_DILOCOCTL_DESCRIPTION "The command line that controls a run and exports its model.")

set(CPACK_DEBIAN_DILOCO-COORDINATOR_PACKAGE_NAME diloco-coordinator)
set(CPACK_DEBIAN_DILOCO-COORDINATOR_DESCRIPTION "The daemon that aggregates the workers' updates.")
set(CPACK_DEBIAN_DILOCO-COORDINATOR_PACKAGE_DEPENDS "dilococtl (= ${PROJECT_VERSION}), passwd")
set(CPACK_DEBIAN_DILOCO-COORDINATOR_PACKAGE_CONTROL_EXTRA ${maintainer_scripts})

set(CPACK_DEBIAN_DILOCO-WORKER_PACKAGE_NAME diloco-worker)
set(CPACK_DEBIAN_DILOCO-WORKER_DESCRIPTION "The training daemon. Run diloco-libtorch fetch to add LibTorch.")
set(CPACK_DEBIAN_DILOCO-WORKER_PACKAGE_DEPENDS "ca-certificates, passwd")
set(CPACK_DEBIAN_DILOCO-WORKER_PACKAGE_RECOMMENDS python3-pip)
set(CPACK_DEBIAN_DILOCO-WORKER_PACKAGE_CONTROL_EXTRA ${maintainer_scripts})

include(CPack)
