# Generated messages and services; only edges include them (*/service,
# */transport, common/rpc, coordinator/store, the command line).
set(DILOCO_PROTOS control blob admin access model journal store)
list(TRANSFORM DILOCO_PROTOS PREPEND diloco/v1/)
list(APPEND DILOCO_PROTOS tensorboard/event)
set(generated_dir ${CMAKE_CURRENT_BINARY_DIR}/gen)
set(generated_sources "")
file(MAKE_DIRECTORY ${generated_dir})
foreach(name IN LISTS DILOCO_PROTOS)
  set(proto ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto)
  set(outputs ${generated_dir}/${name}.pb.cc ${generated_dir}/${name}.pb.h)
  set(grpc_args "")
  if(name MATCHES "/(control|blob|admin|access|store)$")
    list(APPEND outputs ${generated_dir}/${name}.grpc.pb.cc ${generated_dir}/${name}.grpc.pb.h)
    set(grpc_args --grpc_out ${generated_dir} --plugin=protoc-gen-grpc=$<TARGET_FILE:gRPC::grpc_cpp_plugin>)
  endif()
  file(GLOB all_protos CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/diloco/v1/*.proto)
  add_custom_command(
    OUTPUT ${outputs}
    COMMAND protobuf::protoc -I ${CMAKE_CURRENT_SOURCE_DIR} --cpp_out ${generated_dir} ${grpc_args} ${proto}
    DEPENDS ${proto} ${all_protos}
    VERBATIM)
  list(APPEND generated_sources ${outputs})
endforeach()
list(FILTER generated_sources INCLUDE REGEX "\\.cc$")
add_library(diloco_proto STATIC ${generated_sources})
# Generated files use the same static names.
set_target_properties(diloco_proto PROPERTIES UNITY_BUILD OFF)
target_include_directories(diloco_proto SYSTEM PUBLIC ${generated_dir})
target_include_directories(diloco_proto PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(diloco_proto PUBLIC protobuf::libprotobuf gRPC::grpc++)
target_precompile_headers(diloco_proto REUSE_FROM precompiled_edge)
