# Install rules. Each component becomes the Debian package of the same name. The layout under
# the prefix is fixed, because the launcher and the tarball find their files by relative paths.
set(deploy ${PROJECT_SOURCE_DIR}/deploy)
set(DILOCO_COMPONENTS dilococtl diloco-coordinator)
set(DILOCO_BUNDLE_CONDA "" CACHE PATH
  "The conda environment whose libraries the wheel and the tarball carry (preset portable sets it)")

function(install_text_plugins component plugin_dir library_dir)
  install(TARGETS diloco_sentencepiece DESTINATION ${plugin_dir} COMPONENT ${component})
  if(TARGET diloco_arrow)
    get_target_property(libraries diloco_arrow ARROW_LIBRARIES)
    install(TARGETS diloco_arrow DESTINATION ${plugin_dir} COMPONENT ${component})
    install(FILES ${libraries} DESTINATION ${library_dir} COMPONENT ${component})
    install(DIRECTORY ${DILOCO_ARROW}/licenses/
      DESTINATION share/doc/${component}/arrow COMPONENT ${component})
  endif()
endfunction()

install(TARGETS dilococtl DESTINATION bin COMPONENT dilococtl)
if(DILOCO_BUILD_WORKER_TORCH)
  # A coordinator's machine needs no worker package. The tarball and the wheel drop this copy.
  install_text_plugins(dilococtl libexec/dilococtl libexec/dilococtl)
else()
  install_text_plugins(dilococtl libexec/diloco lib/diloco)
endif()

install(TARGETS diloco-coordinator DESTINATION bin COMPONENT diloco-coordinator)
install(FILES ${deploy}/systemd/diloco-coordinator.service
  DESTINATION lib/systemd/system COMPONENT diloco-coordinator)
install(FILES ${deploy}/examples/run.yaml ${deploy}/examples/to_wandb.py
  ${deploy}/slurm/store.sbatch
  DESTINATION share/diloco COMPONENT diloco-coordinator)
install(DIRECTORY ${deploy}/papers DESTINATION share/diloco COMPONENT diloco-coordinator
  PATTERN __pycache__ EXCLUDE)
install(DIRECTORY ${deploy}/prometheus ${deploy}/grafana
  DESTINATION share/diloco COMPONENT diloco-coordinator
  PATTERN *.py EXCLUDE PATTERN __pycache__ EXCLUDE)

if(DILOCO_BUILD_WORKER_TORCH)
  list(APPEND DILOCO_COMPONENTS diloco-worker)
  # The worker looks for diloco-simulate and its plug-ins in its own directory.
  install_text_plugins(diloco-worker libexec/diloco lib/diloco)
  # install(TARGETS) would pad their RUNPATH in the build tree with an empty entry,
  # which loads libraries from the working directory.
  foreach(program diloco-worker diloco-simulate)
    install(PROGRAMS $<TARGET_FILE:${program}> DESTINATION libexec/diloco COMPONENT diloco-worker)
    install(CODE "
      set(installed \"\$ENV{DESTDIR}\${CMAKE_INSTALL_PREFIX}/libexec/diloco/${program}\")
      file(RPATH_SET FILE \"\${installed}\" NEW_RPATH \"${CMAKE_INSTALL_RPATH}\")
      if(CMAKE_INSTALL_DO_STRIP)
        execute_process(COMMAND \"${CMAKE_STRIP}\" \"\${installed}\" COMMAND_ERROR_IS_FATAL ANY)
      endif()" COMPONENT diloco-worker)
  endforeach()
  if(TARGET diloco_nccl)
    install(FILES $<TARGET_FILE:diloco_nccl> DESTINATION libexec/diloco COMPONENT diloco-worker)
  endif()
  if(TARGET diloco_cuda)
    install(FILES ${CMAKE_RUNTIME_OUTPUT_DIRECTORY}/libdiloco_cuda.so
      DESTINATION libexec/diloco COMPONENT diloco-worker)
  endif()

  get_directory_property(torch DIRECTORY worker/train DEFINITION DILOCO_TORCH_DIR)
  file(STRINGS ${torch}/share/cmake/Torch/TorchConfigVersion.cmake line REGEX "^set.PACKAGE_VERSION ")
  string(REGEX MATCH "[0-9.]+" DILOCO_TORCH_VERSION "${line}")
  configure_file(${deploy}/package/diloco-libtorch.in package/diloco-libtorch @ONLY)
  install(PROGRAMS ${deploy}/package/diloco-worker ${PROJECT_BINARY_DIR}/package/diloco-libtorch
    DESTINATION bin COMPONENT diloco-worker)

  install(FILES ${deploy}/systemd/diloco-worker@.service
    DESTINATION lib/systemd/system COMPONENT diloco-worker)
  install(FILES ${deploy}/examples/worker.yaml ${deploy}/slurm/worker.sbatch
    DESTINATION share/diloco COMPONENT diloco-worker)
endif()

foreach(component IN LISTS DILOCO_COMPONENTS)
  install(FILES ${PROJECT_SOURCE_DIR}/LICENSE
    DESTINATION share/doc/${component} RENAME copyright COMPONENT ${component})
endforeach()

# Everything that a release holds. Only the wheel has the bridge.
add_custom_target(programs)
add_dependencies(programs ${DILOCO_COMPONENTS} diloco-bridge)
if(DILOCO_BUILD_WORKER_TORCH)
  add_dependencies(programs diloco-simulate)
endif()
install(TARGETS diloco-bridge DESTINATION libexec/diloco COMPONENT diloco-bridge EXCLUDE_FROM_ALL)
install(CODE "
  set(build [[${PROJECT_BINARY_DIR}]])
  set(components ${DILOCO_COMPONENTS} diloco-bridge)
  set(CPACK_DILOCO_CONDA [[${DILOCO_BUNDLE_CONDA}]])
  set(grpc [[${gRPC_DIR}]])
  set(torch [[${torch}]])
  include([[${deploy}/package/stage_wheel.cmake]])" COMPONENT wheel EXCLUDE_FROM_ALL)

set(CPACK_COMPONENTS_ALL ${DILOCO_COMPONENTS})
include(${CMAKE_CURRENT_LIST_DIR}/cpack.cmake)
