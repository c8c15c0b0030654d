model_name_or_path: base
use_peft: true
learning_rate: 1.0e-2
per_device_train_batch_size: 4
max_steps: 60
bf16: false
